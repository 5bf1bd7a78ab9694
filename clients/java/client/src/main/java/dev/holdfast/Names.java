package dev.holdfast;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.util.HexFormat;
import java.util.regex.Pattern;

/** Encodes names for URLs and logs, and makes ids. */
final class Names {
    private static final SecureRandom RANDOM = new SecureRandom();
    private static final HexFormat HEX = HexFormat.of().withUpperCase();
    private static final Pattern CONTROL = Pattern.compile("\\p{Cc}");
    private static final int ID_BYTES = 16;

    private Names() {}

    static String randomId() {
        byte[] id = new byte[ID_BYTES];
        RANDOM.nextBytes(id);
        return HexFormat.of().formatHex(id);
    }

    /** Unlike {@code String.getBytes}, this does not replace half a surrogate pair, which would give another name. */
    static byte[] utf8(String text) {
        if (!StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
            throw new IllegalArgumentException("a text has half of a surrogate pair, which UTF-8 cannot hold");
        }
        return text.getBytes(StandardCharsets.UTF_8);
    }

    static String percentEncoded(String text) {
        StringBuilder encoded = new StringBuilder();
        for (byte unit : utf8(text)) {
            if (unit > 0 && (Character.isLetterOrDigit(unit) || "-._~".indexOf(unit) >= 0)) {
                encoded.append((char) unit);
            } else {
                encoded.append('%').append(HEX.toHexDigits(unit));
            }
        }
        return encoded.toString();
    }

    /** Encodes one segment of a path. It rejects those that a proxy would resolve to another resource. */
    static String segment(String name) {
        if (name.isEmpty() || ".".equals(name) || "..".equals(name)) {
            throw new IllegalArgumentException("a name, or a part of a key between slashes, is empty, \".\" or \"..\"");
        }
        return percentEncoded(name);
    }

    static boolean isHeaderText(String text) {
        return !text.isEmpty() && !CONTROL.matcher(text).find();
    }

    static String printable(String text) {
        return CONTROL.matcher(text).replaceAll(" ");
    }

    /** Returns the start of a text on one line, with at most this many bytes of UTF-8. */
    static String shortened(String text, int bytesMax) {
        CharBuffer rest = CharBuffer.wrap(printable(text));
        ByteBuffer start = ByteBuffer.allocate(bytesMax);
        StandardCharsets.UTF_8
                .newEncoder()
                .onMalformedInput(CodingErrorAction.REPLACE)
                .encode(rest, start, true);
        return new String(start.array(), 0, start.position(), StandardCharsets.UTF_8);
    }
}
