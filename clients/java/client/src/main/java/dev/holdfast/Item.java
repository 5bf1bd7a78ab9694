package dev.holdfast;

import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.Map;

/** One version of a config key. */
public final class Item {
    static final String TEXT = "text/plain; charset=utf-8";

    private final String key;
    private final byte[] value;
    private final String contentType;
    private final long revision;

    Item(String key, byte[] value, String contentType, long revision) {
        this.key = key;
        this.value = value;
        this.contentType = contentType;
        this.revision = revision;
    }

    static Item of(Json fields) {
        return new Item(
                fields.get("key").text(),
                valueOf(fields),
                fields.get("content_type").text(),
                fields.get("mod_revision").number());
    }

    /** The server encodes a value as text if it is UTF-8, and otherwise in base64. */
    static byte[] valueOf(Json fields) {
        Json binary = fields.get("value_base64");
        return binary.exists()
                ? Base64.getDecoder().decode(binary.text())
                : fields.get("value").text().getBytes(StandardCharsets.UTF_8);
    }

    Map<String, Object> fields() {
        return Map.of(
                "key",
                key,
                "value_base64",
                Base64.getEncoder().encodeToString(value),
                "content_type",
                contentType,
                "mod_revision",
                revision);
    }

    /** Returns the whole key. */
    public String key() {
        return key;
    }

    /** Returns a copy of the value. */
    public byte[] bytes() {
        return value.clone();
    }

    /** Returns the value, read as UTF-8. */
    public String text() {
        return new String(value, StandardCharsets.UTF_8);
    }

    /** Returns the media type. */
    public String contentType() {
        return contentType;
    }

    /** Returns the revision at which this version was written, for {@link WriteOptions#ifRevision}. */
    public long revision() {
        return revision;
    }

    /** Leaves the value out, which may be secret. */
    @Override
    public String toString() {
        return key + " at revision " + revision;
    }
}
