"""A small S3 server on loopback for tests: what shardctl asks of one, and as strict as the API's own rules.

    s3_server.py FOLDER PORT [--trouble]

Objects are files in FOLDER, their keys percent-encoded, so that a test can change and remove them. Every request must
carry a right signature (AWS Signature Version 4) and the sum of its body. Lists come three names at a time. The key is
"test-key", the secret "test-secret", the bucket "bucket", also as the host bucket.localhost. As with Object Lock, a
PUT needs Content-MD5.

With --trouble each fifth request is refused with 503, each eleventh is done and its answer is lost: a client that tries
again notices nothing else.
"""

import base64
import datetime
import hashlib
import hmac
import itertools
import os
import sys
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from xml.sax.saxutils import escape

FOLDER, TROUBLE = "", False  # set from the command line, or by a test that imports this module
BUCKET = "bucket"
KEYS = {"test-key": ("test-secret", None)}  # key ID -> (secret, session token)
EXPIRED = set()  # key IDs
PAGE = 3
PART_BYTES_MIN = 5 * 1024 * 1024

counter = itertools.count(1)
uploads = {}  # id -> (key, {number: bytes})
lock = threading.Lock()


class Refusal(Exception):
    def __init__(self, status, code, message=""):
        super().__init__(code)
        self.status, self.code, self.message = status, code, message


def quote(text):
    return urllib.parse.quote(text, safe="-._~")


def path_of(key):
    return os.path.join(FOLDER, quote(key))


def sign(secret, date, region, text):
    key = ("AWS4" + secret).encode()
    for part in (date, region, "s3", "aws4_request"):
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    return hmac.new(key, text.encode(), hashlib.sha256).hexdigest()


def check_signature(method, path, query, headers, body):
    scheme, _, rest = headers.get("Authorization", "").partition(" ")
    if scheme != "AWS4-HMAC-SHA256":
        raise Refusal(403, "AccessDenied", "no signature")
    fields = dict(part.strip().split("=", 1) for part in rest.split(","))
    key_id, date, region, service, end = fields["Credential"].split("/")
    if key_id not in KEYS:
        raise Refusal(403, "InvalidAccessKeyId", "there is no such key")
    secret, token = KEYS[key_id]
    if headers.get("x-amz-security-token") != token:
        raise Refusal(400, "InvalidToken")
    if key_id in EXPIRED:
        raise Refusal(400, "ExpiredToken")
    signed = fields["SignedHeaders"].split(";")
    if signed != sorted(signed) or "host" not in signed:
        raise Refusal(403, "AccessDenied", "signed headers are not in order, or lack the host")
    missing = [name for name in signed if name not in headers]
    if missing:
        raise Refusal(403, "AccessDenied", f"there were headers signed that did not come: {missing}")
    unsigned = [name.lower() for name in headers if name.lower().startswith("x-amz-") and name.lower() not in signed]
    if unsigned:
        raise Refusal(403, "AccessDenied", f"headers that were not signed: {unsigned}")
    moment = headers["x-amz-date"]
    sent = datetime.datetime.strptime(moment, "%Y%m%dT%H%M%SZ").replace(tzinfo=datetime.timezone.utc)
    if abs((datetime.datetime.now(datetime.timezone.utc) - sent).total_seconds()) > 900:
        raise Refusal(403, "RequestTimeTooSkewed")
    payload = headers.get("x-amz-content-sha256")
    if payload is None:
        raise Refusal(400, "InvalidRequest", "x-amz-content-sha256 is missing")
    if payload != hashlib.sha256(body).hexdigest():
        raise Refusal(400, "XAmzContentSHA256Mismatch", f"the body has another sum than {payload}")
    path = urllib.parse.quote(urllib.parse.unquote_to_bytes(path), safe="/-._~")
    pairs = sorted((quote(name), quote(value)) for name, value in query)
    request = "\n".join([
        method, path, "&".join(f"{name}={value}" for name, value in pairs),
        *(f"{name}:{' '.join(headers[name].split())}" for name in signed), "", ";".join(signed), payload
    ])
    text = "\n".join(["AWS4-HMAC-SHA256", moment, f"{date}/{region}/{service}/{end}",
                      hashlib.sha256(request.encode()).hexdigest()])
    if not hmac.compare_digest(sign(secret, date, region, text), fields["Signature"]):
        raise Refusal(403, "SignatureDoesNotMatch", "the signature is another one")


def list_objects(query):
    prefix, delimiter = query.get("prefix", ""), query.get("delimiter")
    after = urllib.parse.unquote(query.get("continuation-token", ""))[2:]  # "=&" stands before it
    found = {}  # name -> is a folder
    for key in sorted(urllib.parse.unquote(name) for name in os.listdir(FOLDER)):
        if key.startswith(prefix):
            rest = key[len(prefix):]
            folder = delimiter and delimiter in rest
            found[prefix + rest.split(delimiter)[0] + delimiter if folder else key] = folder
    names = sorted(name for name in found if name > after)
    page = names[:PAGE]
    text = f"<Name>{BUCKET}</Name><Prefix>{quote(prefix)}</Prefix><KeyCount>{len(page)}</KeyCount>"
    for name in page:
        text += (f"<CommonPrefixes><Prefix>{quote(name)}</Prefix></CommonPrefixes>" if found[name] else
                 f"<Contents><Key>{quote(name)}</Key><Size>{os.path.getsize(path_of(name))}</Size></Contents>")
    if len(names) > PAGE:
        text += f"<NextContinuationToken>{escape('=&' + page[-1])}</NextContinuationToken>"
    return f"<ListBucketResult><IsTruncated>{str(len(names) > PAGE).lower()}</IsTruncated>{text}</ListBucketResult>"


def etag_of(key):
    """From the first block, the size and the time, because every range of a large object needs it."""
    try:
        with open(path_of(key), "rb") as file:
            status = os.fstat(file.fileno())
            return f'"{hashlib.md5(file.read(4096)).hexdigest()}-{status.st_size}-{status.st_mtime_ns}"'
    except FileNotFoundError:
        raise Refusal(404, "NoSuchKey") from None


def write(key, content):
    with open(path_of(key) + ".new", "wb") as file:
        file.write(content)
    os.rename(path_of(key) + ".new", path_of(key))


def complete(key, upload, body):
    import re
    if upload not in uploads:
        raise Refusal(404, "NoSuchUpload", "there is no such upload")
    parts = uploads[upload][1]
    wanted = re.findall(rb"<PartNumber>(\d+)</PartNumber><ETag>(.*?)</ETag>", body)
    numbers = [int(number) for number, _ in wanted]
    if not numbers or numbers != sorted(set(numbers)) or any(number not in parts for number in numbers):
        raise Refusal(400, "InvalidPart", "a part is missing, or they are not in order")
    for number, etag in wanted:
        content = parts[int(number)]
        if hashlib.md5(content).hexdigest() != etag.decode().replace("&quot;", "").strip('"'):
            raise Refusal(400, "InvalidPart", "a part has another sum")
        if int(number) != numbers[-1] and len(content) < PART_BYTES_MIN:
            raise Refusal(400, "EntityTooSmall", "only the last part may be small")
    write(key, b"".join(parts[number] for number in numbers))
    del uploads[upload]
    return "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def answer(self, status, body=b"", headers=()):
        self.send_response(status)
        for name, value in headers:
            self.send_header(name, value)
        if status != 204:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def get(self, key):
        try:
            with open(path_of(key), "rb") as file:
                content = file.read()
        except FileNotFoundError:
            raise Refusal(404, "NoSuchKey", "there is no such object") from None
        wanted = self.headers.get("Range")
        if wanted is None:
            return 200, content, ()
        first, last = (int(part) for part in wanted.removeprefix("bytes=").split("-"))
        if first >= len(content):
            raise Refusal(416, "InvalidRange")
        part = content[first:last + 1]
        return 206, part, [("Content-Range", f"bytes {first}-{first + len(part) - 1}/{len(content)}"), ("ETag", etag_of(key))]

    def put(self, key, query, body):
        if self.headers.get("Content-MD5") != base64.b64encode(hashlib.md5(body).digest()).decode():
            raise Refusal(400, "InvalidRequest", "Object Lock requires a correct Content-MD5")
        if "uploadId" in query:
            if query["uploadId"] not in uploads:
                raise Refusal(404, "NoSuchUpload")
            uploads[query["uploadId"]][1][int(query["partNumber"])] = body
        else:
            write(key, body)
        return 200, b"", [("ETag", f'"{hashlib.md5(body).hexdigest()}"')]

    def post(self, key, query, body):
        if "uploads" in query:
            upload = f"id/{len(uploads)}+{next(counter)}&"
            uploads[upload] = (key, {})
            text = f"<UploadId>{escape(upload)}</UploadId>"
            return 200, f"<InitiateMultipartUploadResult>{text}</InitiateMultipartUploadResult>".encode(), ()
        return 200, complete(key, query["uploadId"], body).encode(), ()

    def delete(self, key, query):
        if "uploadId" in query:
            uploads.pop(query["uploadId"], None)
        elif os.path.exists(path_of(key)):
            os.remove(path_of(key))
        return 204, b"", ()

    def run(self, body):
        path, _, text = self.path.partition("?")
        pairs = urllib.parse.parse_qsl(text, keep_blank_values=True)
        check_signature(self.command, path, pairs, self.headers, body)
        host = self.headers["Host"].partition(":")[0]
        if host.endswith(".localhost"):
            path = "/" + host.removesuffix(".localhost") + path
        bucket, _, key = urllib.parse.unquote(path)[1:].partition("/")
        query = dict(pairs)
        if bucket != BUCKET:
            raise Refusal(404, "NoSuchBucket", "The specified bucket does not exist")
        if self.command == "GET" and key == "":
            return 200, list_objects(query).encode(), ()
        if self.command == "GET":
            return self.get(key)
        if self.headers.get("If-None-Match") == "*" and os.path.exists(path_of(key)):
            raise Refusal(412, "PreconditionFailed")
        if "If-Match" in self.headers and self.headers["If-Match"] != etag_of(key):
            raise Refusal(412, "PreconditionFailed")
        return {"PUT": lambda: self.put(key, query, body), "POST": lambda: self.post(key, query, body),
                "DELETE": lambda: self.delete(key, query)}[self.command]()

    def handle_request(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        number = next(counter)
        try:
            if TROUBLE and number % 5 == 0:
                raise Refusal(503, "SlowDown", "Please reduce your request rate.")
            with lock:
                answer = self.run(body)
            if TROUBLE and number % 11 == 0:
                self.close_connection = True
                return
            self.answer(*answer)
        except Refusal as refusal:
            text = f"<Error><Code>{refusal.code}</Code><Message>{escape(refusal.message)}</Message></Error>"
            self.answer(refusal.status, text.encode())

    do_GET = do_PUT = do_POST = do_DELETE = handle_request

    def log_message(self, format, *args):
        print(self.command, self.path, *args, flush=True)


if __name__ == "__main__":
    FOLDER, TROUBLE = sys.argv[1], "--trouble" in sys.argv
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
