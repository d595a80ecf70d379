"""libshardkv as ctypes sees it: shardkv.h in Python's words, and where the library is found."""
from __future__ import annotations

import contextlib
import ctypes
import os
import site
import sys
from ctypes import POINTER, c_char_p, c_int, c_int64, c_size_t, c_uint32, c_uint64, c_void_p

from ._errors import LibraryError

NAME = "libshardkv.so.0"
KEY_BYTES_MAX = 4096
VALUE_BYTES_MAX = 8 * 1024 * 1024
SNAPSHOT_KEYS_MAX = 4 * 1024 * 1024
TTL_MS_MAX = 100 * 365 * 24 * 60 * 60 * 1000
ERROR_TEXT_BYTES = 256

DONE, NOT_DONE, UNKNOWN = 0, 1, 2
READ_POLICIES = ("auto", "leader", "followers")  # in the order of enum skv_read_policy


class Options(ctypes.Structure):
    read_policy = 0  # not part of the C struct: it is set after each connect
    _fields_ = [
        ("controllers", c_char_p),
        ("cluster", c_char_p),
        ("outstanding_max", c_uint32),
        ("outstanding_bytes_max", c_uint64),
        ("open_timeout_ms", c_uint32),
        ("tls_ca_file", c_char_p),
        ("tls_certificate_file", c_char_p),
        ("tls_key_file", c_char_p),
    ]


class Login(ctypes.Structure):
    _fields_ = [("size", c_size_t), ("token", c_char_p), ("token_file", c_char_p)]


class Result(ctypes.Structure):
    _fields_ = [
        ("outcome", c_int),
        ("code", c_int),
        ("version", c_uint64),
        ("value", c_void_p),
        ("value_size", c_size_t),
        ("owner", c_void_p),
    ]


class Key(ctypes.Structure):
    _fields_ = [("key", c_char_p), ("size", c_size_t)]


class Command(ctypes.Structure):
    request_id = b""  # for skv_start_once
    _fields_ = [
        ("op", c_int),
        ("key", c_char_p),
        ("key_size", c_size_t),
        ("value", c_char_p),
        ("value_size", c_size_t),
        ("expected", c_uint64),
        ("timeout_ms", c_uint32),
    ]


class ScanOptions(ctypes.Structure):
    _fields_ = [
        ("size", c_size_t),
        ("prefix", c_char_p),
        ("prefix_size", c_size_t),
        ("from_", c_char_p),
        ("from_size", c_size_t),
        ("to", c_char_p),
        ("to_size", c_size_t),
        ("tag", c_char_p),
        ("tag_size", c_size_t),
        ("cursor", c_char_p),
        ("cursor_size", c_size_t),
        ("limit", c_uint64),
        ("bytes_max", c_uint64),
        ("keys_only", c_int),
        ("backward", c_int),
        ("consistent", c_int64),
        ("start", c_char_p),
        ("start_size", c_size_t),
        ("end", c_char_p),
        ("end_size", c_size_t),
        ("reverse", c_int64),
    ]


class ScanRow(ctypes.Structure):
    _fields_ = [
        ("outcome", c_int),
        ("code", c_int),
        ("key", c_void_p),
        ("key_size", c_size_t),
        ("value", c_void_p),
        ("value_size", c_size_t),
        ("version", c_uint64),
        ("ttl_ms", c_uint64),
    ]


class WatchOptions(ctypes.Structure):
    _fields_ = [
        ("size", c_size_t),
        ("key", c_char_p),
        ("key_size", c_size_t),
        ("prefix", c_char_p),
        ("prefix_size", c_size_t),
        ("tag", c_char_p),
        ("tag_size", c_size_t),
        ("token", c_char_p),
        ("token_size", c_size_t),
        ("bytes_max", c_uint64),
        ("ready", c_void_p),
        ("ready_context", c_void_p),
    ]


class WatchChange(ctypes.Structure):
    _fields_ = [
        ("outcome", c_int),
        ("code", c_int),
        ("kind", c_int),
        ("key", c_void_p),
        ("key_size", c_size_t),
        ("value", c_void_p),
        ("value_size", c_size_t),
        ("version", c_uint64),
        ("time_ms", c_uint64),
        ("ttl_ms", c_uint64),
    ]


class Update(ctypes.Structure):
    _fields_ = [
        ("value", c_char_p),
        ("value_size", c_size_t),
        ("delta", c_int64),
        ("ttl_ms", c_uint64),
        ("keep_ttl", c_int),
    ]


class TxnStep(ctypes.Structure):
    _fields_ = [
        ("kind", c_int),
        ("key", c_void_p),
        ("key_size", c_size_t),
        ("value", c_void_p),
        ("value_size", c_size_t),
        ("version", c_uint64),
    ]


class DeletionOptions(ctypes.Structure):
    _fields_ = [
        ("size", c_size_t),
        ("prefix", c_char_p),
        ("prefix_size", c_size_t),
        ("from_", c_char_p),
        ("from_size", c_size_t),
        ("to", c_char_p),
        ("to_size", c_size_t),
        ("timeout_ms", c_uint32),
        ("batch_keys", c_uint32),
        ("unbounded", c_int),
        ("dry_run", c_int),
        ("start", c_char_p),
        ("start_size", c_size_t),
        ("end", c_char_p),
        ("end_size", c_size_t),
        ("skip_count", c_int64),
    ]


class DeletionProgress(ctypes.Structure):
    _fields_ = [
        ("deleted", c_uint64),
        ("unknown", c_uint64),
        ("finished", c_int64),
    ]


class LockOptions(ctypes.Structure):
    _fields_ = [
        ("size", c_size_t),
        ("name", c_char_p),
        ("name_size", c_size_t),
        ("value", c_char_p),
        ("value_size", c_size_t),
        ("ttl_ms", c_uint32),
        ("wait_ms", c_uint32),
    ]


class TxOptions(ctypes.Structure):
    _fields_ = [("size", c_size_t), ("timeout_ms", c_uint64), ("ready", c_void_p), ("ready_context", c_void_p)]


def address_of(data: bytes) -> int:
    """The caller must keep `data` alive."""
    return int.from_bytes(c_char_p(data), sys.byteorder)


DoneFunction = ctypes.CFUNCTYPE(None, c_void_p, POINTER(Result))
ReadyFunction = ctypes.CFUNCTYPE(None, c_void_p)

# Name -> what it returns, and what it takes.
FUNCTIONS = {
    "skv_open_login": (c_int, [POINTER(Options), POINTER(Login), POINTER(c_void_p), c_char_p, c_size_t]),
    "skv_set_read_policy": (c_int, [c_void_p, c_int]),
    "skv_denied": (None, [c_void_p, c_char_p, c_size_t]),
    "skv_close": (None, [c_void_p]),
    "skv_get_many": (c_int, [c_void_p, POINTER(Key), c_size_t, c_uint32, POINTER(Result)]),
    "skv_snapshot": (c_int, [c_void_p, POINTER(Key), c_size_t, c_uint32, POINTER(Result)]),
    "skv_result_free": (None, [POINTER(Result)]),
    "skv_start": (c_int, [c_void_p, POINTER(Command), DoneFunction, c_void_p]),
    "skv_start_once": (c_int, [c_void_p, POINTER(Command), c_char_p, c_size_t, DoneFunction, c_void_p]),
    "skv_scan_open": (c_int, [c_void_p, POINTER(ScanOptions), POINTER(c_void_p), c_char_p, c_size_t]),
    "skv_scan_next": (POINTER(ScanRow), [c_void_p, c_uint32]),
    "skv_scan_cursor": (c_void_p, [c_void_p, POINTER(c_size_t)]),
    "skv_scan_changed": (c_uint32, [c_void_p]),
    "skv_scan_close": (None, [c_void_p]),
    "skv_watch_open": (
        c_int,
        [c_void_p, POINTER(WatchOptions), c_uint32, POINTER(c_void_p), c_char_p, c_size_t],
    ),
    "skv_watch_next": (POINTER(WatchChange), [c_void_p, c_uint32]),
    "skv_watch_token": (c_void_p, [c_void_p, POINTER(c_size_t)]),
    "skv_watch_close": (None, [c_void_p]),
    "skv_watch_outage_ms": (c_uint64, [c_void_p]),
    "skv_deletion_open": (c_int, [c_void_p, POINTER(DeletionOptions), POINTER(c_void_p), c_char_p, c_size_t]),
    "skv_deletion_step": (c_int, [c_void_p, c_uint32, POINTER(DeletionProgress)]),
    "skv_deletion_close": (None, [c_void_p]),
    "skv_lock_start": (c_int, [c_void_p, POINTER(LockOptions), POINTER(c_void_p), c_char_p, c_size_t]),
    "skv_lock_wait": (c_int, [c_void_p, c_uint32, c_char_p, c_size_t]),
    "skv_lock_notify": (c_int, [c_void_p, c_void_p, c_void_p]),
    "skv_lock_token": (c_uint64, [c_void_p]),
    "skv_lock_guard": (POINTER(TxnStep), [c_void_p]),
    "skv_lock_remaining_ms": (c_uint32, [c_void_p]),
    "skv_lock_wait_lost": (c_int, [c_void_p, c_uint32, c_char_p, c_size_t]),
    "skv_lock_release": (c_int, [c_void_p, c_uint32]),
    "skv_lock_close": (None, [c_void_p]),
    "skv_leader_get": (c_int, [c_void_p, c_char_p, c_size_t, c_uint32, POINTER(Result)]),
    "skv_observer_open": (c_int, [c_void_p, c_char_p, c_size_t, c_uint32, POINTER(c_void_p), c_char_p, c_size_t]),
    "skv_observer_next": (c_int, [c_void_p, c_uint32, POINTER(Result)]),
    "skv_observer_close": (None, [c_void_p]),
    "skv_tx_open": (c_int, [c_void_p, POINTER(TxOptions), POINTER(c_void_p)]),
    "skv_tx_get_many": (c_int, [c_void_p, POINTER(Key), c_size_t, POINTER(Result)]),
    "skv_tx_scan": (c_int, [c_void_p, POINTER(ScanOptions), POINTER(c_size_t)]),
    "skv_tx_row": (POINTER(ScanRow), [c_void_p, c_size_t]),
    "skv_tx_step": (c_int, [c_void_p, POINTER(TxnStep), c_size_t]),
    "skv_tx_finish": (c_int, [c_void_p, c_int, POINTER(Result)]),
    "skv_tx_error": (c_char_p, [c_void_p]),
    "skv_tx_close": (None, [c_void_p]),
    "skv_stats": (None, [c_void_p, POINTER(c_uint64)]),
    "skv_code_text": (c_char_p, [c_int]),
    "skv_stop_callbacks": (None, []),
    "skv_version": (c_char_p, []),
}

_loaded: ctypes.CDLL | None = None


def _installed() -> str:
    """The library that was installed with this package, or else the one that the system's loader finds."""
    here = os.path.dirname(__file__)
    sites = [*site.getsitepackages(), site.getusersitepackages()]
    # CMake's install and wheels write the first file. An editable install writes the second into site-packages.
    for folder, name in [(here, "library-path"), *((folder, "shardkv-library-path") for folder in sites)]:
        with contextlib.suppress(OSError), open(os.path.join(folder, name), encoding="utf-8") as file:
            path = os.path.normpath(os.path.join(folder, file.read().strip()))
            if os.path.exists(path):
                return path
    return NAME


def _load() -> ctypes.CDLL:
    chosen = os.environ.get("SHARDKV_LIBRARY")
    path = chosen or _installed()
    hint = f"install shardkv's library, so that {NAME} is found, or set SHARDKV_LIBRARY to the path of the file"
    try:
        library = ctypes.CDLL(path)
    except OSError as error:
        source = "SHARDKV_LIBRARY names a file that cannot be loaded" if chosen else "libshardkv is not found"
        raise LibraryError(f"{source} ({error}): {hint}") from None
    missing = [name for name in FUNCTIONS if not hasattr(library, name)]
    if missing:
        raise LibraryError(f"{path} is too old for this package, or is not libshardkv: it lacks {', '.join(missing)}; {hint}")
    for name, (result, arguments) in FUNCTIONS.items():
        function = getattr(library, name)
        function.restype = result
        function.argtypes = arguments
    return library


def library() -> ctypes.CDLL:
    """Loads it at the first call."""
    global _loaded
    if _loaded is None:
        _loaded = _load()  # no lock: loading twice is harmless, and a forked child could inherit it
    return _loaded
