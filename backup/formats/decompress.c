/* See decompress.h. Each library has an adapter with the same three functions.
 *
 * libarchive cannot replace them. It does not verify gzip's checksum, and it ignores a corrupt or
 * truncated header after a gzip, bzip2 or LZ4 stream, so an import would silently lose rows. */
#include "backup/formats/decompress.h"

#define ZLIB_CONST
#include <bzlib.h>
#include <lz4frame.h>
#include <lzma.h>
#include <stdlib.h>
#include <string.h>
#include <zlib.h>
#include <zstd.h>

union stream {
    z_stream gzip;
    bz_stream bzip2;
    lzma_stream xz;
    ZSTD_DCtx *zstd;
    LZ4F_dctx *lz4;
};

/* A step replaces the sizes with the numbers of bytes consumed and produced. */
struct transfer {
    const uint8_t *in;
    size_t in_size;
    uint8_t *out;
    size_t out_size;
};

enum step { STEP_MORE, STEP_END, STEP_CORRUPT };

struct codec {
    const char *name;
    bool (*open)(union stream *stream);
    enum step (*step)(union stream *stream, struct transfer *transfer);
    void (*close)(union stream *stream);
};

struct decompressor {
    const struct codec *codec;
    union stream stream;
    bool is_open;
};

static bool gzip_open(union stream *stream)
{
    enum { EXPECT_GZIP_HEADER = 16 };
    return inflateInit2(&stream->gzip, MAX_WBITS + EXPECT_GZIP_HEADER) == Z_OK;
}

static enum step gzip_step(union stream *stream, struct transfer *transfer)
{
    z_stream *gzip = &stream->gzip;
    gzip->next_in = transfer->in;
    gzip->avail_in = (unsigned)transfer->in_size;
    gzip->next_out = transfer->out;
    gzip->avail_out = (unsigned)transfer->out_size;
    int code = inflate(gzip, Z_NO_FLUSH);
    transfer->in_size -= gzip->avail_in;
    transfer->out_size -= gzip->avail_out;
    return code == Z_STREAM_END                  ? STEP_END
           : code == Z_OK || code == Z_BUF_ERROR ? STEP_MORE
                                                 : STEP_CORRUPT;
}

static void gzip_close(union stream *stream)
{
    (void)inflateEnd(&stream->gzip);
}

static bool bzip2_open(union stream *stream)
{
    return BZ2_bzDecompressInit(&stream->bzip2, 0, 0) == BZ_OK;
}

static enum step bzip2_step(union stream *stream, struct transfer *transfer)
{
    bz_stream *bzip2 = &stream->bzip2;
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): libbz2 does not declare its input const */
    bzip2->next_in = (char *)(uintptr_t)transfer->in;
    bzip2->avail_in = (unsigned)transfer->in_size;
    bzip2->next_out = (char *)transfer->out;
    bzip2->avail_out = (unsigned)transfer->out_size;
    int code = BZ2_bzDecompress(bzip2);
    transfer->in_size -= bzip2->avail_in;
    transfer->out_size -= bzip2->avail_out;
    return code == BZ_STREAM_END ? STEP_END : code == BZ_OK ? STEP_MORE : STEP_CORRUPT;
}

static void bzip2_close(union stream *stream)
{
    (void)BZ2_bzDecompressEnd(&stream->bzip2);
}

static bool xz_open(union stream *stream)
{
    return lzma_auto_decoder(&stream->xz, UINT64_MAX, 0) == LZMA_OK;
}

static enum step xz_step(union stream *stream, struct transfer *transfer)
{
    lzma_stream *xz = &stream->xz;
    xz->next_in = transfer->in;
    xz->avail_in = transfer->in_size;
    xz->next_out = transfer->out;
    xz->avail_out = transfer->out_size;
    lzma_ret code = lzma_code(xz, LZMA_RUN);
    transfer->in_size -= xz->avail_in;
    transfer->out_size -= xz->avail_out;
    return code == LZMA_STREAM_END                     ? STEP_END
           : code == LZMA_OK || code == LZMA_BUF_ERROR ? STEP_MORE
                                                       : STEP_CORRUPT;
}

static void xz_close(union stream *stream)
{
    lzma_end(&stream->xz);
}

static bool zstd_open(union stream *stream)
{
    stream->zstd = ZSTD_createDCtx();
    if (stream->zstd != NULL) { /* for the output of zstd --long */
        (void)ZSTD_DCtx_setParameter(stream->zstd, ZSTD_d_windowLogMax,
                                     ZSTD_dParam_getBounds(ZSTD_d_windowLogMax).upperBound);
    }
    return stream->zstd != NULL;
}

static enum step zstd_step(union stream *stream, struct transfer *transfer)
{
    ZSTD_inBuffer in = {transfer->in, transfer->in_size, 0};
    ZSTD_outBuffer out = {transfer->out, transfer->out_size, 0};
    size_t code = ZSTD_decompressStream(stream->zstd, &out, &in);
    transfer->in_size = in.pos;
    transfer->out_size = out.pos;
    return code == 0 ? STEP_END : ZSTD_isError(code) ? STEP_CORRUPT : STEP_MORE;
}

static void zstd_close(union stream *stream)
{
    (void)ZSTD_freeDCtx(stream->zstd);
}

static bool lz4_open(union stream *stream)
{
    return !LZ4F_isError(LZ4F_createDecompressionContext(&stream->lz4, LZ4F_VERSION));
}

static enum step lz4_step(union stream *stream, struct transfer *transfer)
{
    size_t code = LZ4F_decompress(stream->lz4, transfer->out, &transfer->out_size, transfer->in,
                                  &transfer->in_size, NULL);
    return code == 0 ? STEP_END : LZ4F_isError(code) ? STEP_CORRUPT : STEP_MORE;
}

static void lz4_close(union stream *stream)
{
    (void)LZ4F_freeDecompressionContext(stream->lz4);
}

static bool has_magic(struct bytes head, size_t offset, const char *magic, size_t size)
{
    return head.size >= offset + size && memcmp(head.data + offset, magic, size) == 0;
}
#define HAS_MAGIC(head, offset, magic) has_magic(head, offset, magic, sizeof(magic) - 1)

static const struct codec *find_codec(struct bytes head)
{
    static const struct codec gzip = {"gzip", gzip_open, gzip_step, gzip_close};
    static const struct codec bzip2 = {"bzip2", bzip2_open, bzip2_step, bzip2_close};
    static const struct codec xz = {"xz", xz_open, xz_step, xz_close};
    static const struct codec zstd = {"zstd", zstd_open, zstd_step, zstd_close};
    static const struct codec lz4 = {"lz4", lz4_open, lz4_step, lz4_close};
    if (HAS_MAGIC(head, 0, "\x1f\x8b")) {
        return &gzip;
    }
    /* Text can start with BZh, so a block or an end marker must follow. */
    if (HAS_MAGIC(head, 0, "BZh") &&
        (HAS_MAGIC(head, 4, "1AY&SY") || HAS_MAGIC(head, 4, "\x17rE8P\x90"))) {
        return &bzip2;
    }
    if (HAS_MAGIC(head, 0, "\xfd\x37zXZ") || HAS_MAGIC(head, 0, "\x5d\0\0")) { /* .xz, .lzma */
        return &xz;
    }
    /* pzstd starts with a skippable frame. */
    if (HAS_MAGIC(head, 0, "\x28\xb5\x2f\xfd") || HAS_MAGIC(head, 0, "\x50\x2a\x4d\x18")) {
        return &zstd;
    }
    return HAS_MAGIC(head, 0, "\x04\x22\x4d\x18") ? &lz4 : NULL;
}

const char *decompress_describe_container(struct bytes head)
{
    enum { TAR_MAGIC_OFFSET = 257 };
    static const char *const known[][2] = {
        {"PK\x03\x04", "a compressed zip archive or an office document"},
        {"7z\xbc\xaf", "a compressed 7z archive"},
        {"Rar!\x1a", "a compressed RAR archive"},
        {"\x1f\x9d", "compressed in the .Z format"},
        {"LZIP\x01", "compressed with lzip"},
        {"\x89LZO", "compressed with lzop"},
        {"\x02\x21\x4c\x18", "compressed in the legacy LZ4 format"},
        {"PAR1\x15", "a Parquet file"},
        {"%PDF-", "a PDF document"},
    };
    if (HAS_MAGIC(head, TAR_MAGIC_OFFSET, "ustar\0") ||
        HAS_MAGIC(head, TAR_MAGIC_OFFSET, "ustar  \0")) {
        return "a tar archive";
    }
    for (size_t i = 0; i < sizeof(known) / sizeof(known[0]); i++) {
        if (bytes_has_prefix(head, bytes_of_string(known[i][0]))) {
            return known[i][1];
        }
    }
    return find_codec(head) != NULL ? "compressed twice" : NULL;
}

struct decompressor *decompressor_create(struct bytes head)
{
    const struct decompressor decompressor = {.codec = find_codec(head)};
    return decompressor.codec != NULL ? mem_dup(&decompressor, sizeof(decompressor)) : NULL;
}

void decompressor_destroy(struct decompressor *decompressor)
{
    if (decompressor != NULL && decompressor->is_open) {
        decompressor->codec->close(&decompressor->stream);
    }
    free(decompressor);
}

const char *decompressor_name(const struct decompressor *decompressor)
{
    return decompressor->codec->name;
}

bool decompressor_is_complete(const struct decompressor *decompressor)
{
    return !decompressor->is_open;
}

bool decompressor_run(struct decompressor *decompressor, struct bytes *input, struct buf *out,
                      uint32_t size_max)
{
    const struct codec *codec = decompressor->codec;
    size_t before = out->size;
    do {
        if (!decompressor->is_open) {
            while (input->size > 0 && input->data[0] == 0) { /* padding after a stream */
                *input = bytes_of(input->data + 1, input->size - 1);
            }
            if (input->size == 0) {
                return true;
            }
            memset(&decompressor->stream, 0, sizeof(decompressor->stream));
            if (!codec->open(&decompressor->stream)) {
                return false;
            }
            decompressor->is_open = true;
        }
        struct transfer transfer = {input->data,
                                    input->size < UINT32_MAX ? input->size : UINT32_MAX,
                                    buf_reserve(out, size_max), size_max};
        enum step step = codec->step(&decompressor->stream, &transfer);
        if (step == STEP_CORRUPT) {
            return false;
        }
        *input = bytes_of(input->data + transfer.in_size, input->size - transfer.in_size);
        out->size += transfer.out_size;
        if (step == STEP_END) {
            codec->close(&decompressor->stream);
            decompressor->is_open = false;
        }
    } while (out->size == before && input->size > 0);
    return true;
}
