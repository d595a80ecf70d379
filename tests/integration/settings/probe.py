"""Prints a key's value. See test_settings.py for the arguments."""
import sys

import shardkv

timeout = int(sys.argv[2]) / 1000
addresses, token_file, ca, certificate, key = (word or None for word in sys.argv[3:])
with shardkv.connect(addresses, timeout=timeout, open_timeout=timeout, token_file=token_file, tls_ca_file=ca,
                     tls_certificate_file=certificate, tls_key_file=key) as db:
    print(db.get(sys.argv[1]))
