package dev.holdfast;

import java.io.BufferedInputStream;
import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import java.util.regex.Pattern;

/** Reads the small text files that hold settings and credentials. */
final class TextFiles {
    private static final int BYTES_MAX = 4 << 20;
    private static final Set<Character> UTF_16_MARKS = Set.of('\ufeff', '\ufffe');
    private static final String NOT_TEXT = " is not UTF-8, or UTF-16 with a byte order mark; save the file as UTF-8";
    private static final Pattern COMMENT = Pattern.compile("(?sU)(^|\\s+)#.*");

    private TextFiles() {}

    /** Turns the contents of some files into a value. */
    interface Parser<T> {
        T parse(List<String> texts) throws IOException, GeneralSecurityException;
    }

    /** Reads UTF-8, or UTF-16 with a byte order mark. Unlike a channel, the stream works in a thread that is interrupted. */
    static String read(Path file) throws IOException {
        byte[] bytes;
        try (InputStream input = new FileInputStream(file.toFile())) {
            bytes = new BufferedInputStream(input).readNBytes(BYTES_MAX + 1);
        }
        if (bytes.length > BYTES_MAX) {
            throw new IOException(file + " has more than " + BYTES_MAX + " bytes");
        }
        ByteBuffer buffer = ByteBuffer.wrap(bytes);
        boolean isUtf16 = bytes.length >= 2 && UTF_16_MARKS.contains(buffer.getChar(0));
        Charset charset = isUtf16 ? StandardCharsets.UTF_16 : StandardCharsets.UTF_8;
        String text;
        try {
            text = charset.newDecoder().decode(buffer).toString();
        } catch (CharacterCodingException e) {
            throw new IOException(file + NOT_TEXT, e);
        }
        if (text.contains("\0")) {
            throw new IOException(file + NOT_TEXT);
        }
        return text.replace("\ufeff", "");
    }

    /** Returns the first line that has a letter or a digit outside its comment, without that comment. */
    static String firstEntry(String text) throws IOException {
        return text.lines()
                .map(line -> COMMENT.matcher(line).replaceFirst("").strip())
                .filter(entry -> entry.codePoints().anyMatch(Character::isLetterOrDigit))
                .findFirst()
                .filter(Names::isHeaderText)
                .orElseThrow(() -> new IOException("it has only blank lines and comments, or a control character"));
    }

    /**
     * Returns the value of some files, which are read again for each use. While they are unusable, the last usable value
     * stays. A pipe is read only once, because a second read could block.
     *
     * @throws IllegalArgumentException if they are unusable now
     */
    static <T> Supplier<T> follow(String setting, List<Path> files, Parser<T> parser) {
        Followed<T> followed = new Followed<>(files, parser);
        try {
            T first = followed.load();
            return files.stream().allMatch(Files::isRegularFile) ? followed : () -> first;
        } catch (IOException | GeneralSecurityException e) {
            throw new IllegalArgumentException("cannot use the " + setting + " " + files + ": " + e.getMessage(), e);
        }
    }

    private static final class Followed<T> implements Supplier<T> {
        private final List<Path> files;
        private final Parser<T> parser;
        private List<String> lastTexts;
        private T lastValue;

        Followed(List<Path> files, Parser<T> parser) {
            this.files = files;
            this.parser = parser;
        }

        synchronized T load() throws IOException, GeneralSecurityException {
            Map<Path, String> read = new HashMap<>();
            for (Path file : Set.copyOf(files)) {
                read.put(file, read(file));
            }
            List<String> texts = files.stream().map(read::get).toList();
            if (!texts.equals(lastTexts)) {
                lastValue = parser.parse(texts);
                lastTexts = texts;
            }
            return lastValue;
        }

        @Override
        public synchronized T get() {
            try {
                return load();
            } catch (IOException | GeneralSecurityException beingReplaced) {
                return lastValue;
            }
        }
    }
}
