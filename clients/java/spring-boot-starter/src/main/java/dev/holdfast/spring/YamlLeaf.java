package dev.holdfast.spring;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import dev.holdfast.Item;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.core.io.ByteArrayResource;
import org.springframework.util.StringUtils;

/**
 * Turns an item back into the part of the YAML file that it was imported from, and lets Spring Boot read that. So the names
 * and the values are those that this version of Spring Boot gets from the file. C19 of the client contract has the format.
 */
final class YamlLeaf {
    private static final JsonFactory JSON = new JsonFactory();
    private static final Pattern WORD =
            Pattern.compile("[+-]?(?i:y|n|yes|no|on|off|true|false|null|~|\\.?inf|\\.?nan)");
    private static final Pattern NUMBER =
            Pattern.compile("[+-]?(?=\\.?\\d)([\\d_:eE+-]*\\.?[\\d_:eE+-]*|0[xXoObB][\\p{XDigit}_xXoO]*)(?<![: ])");
    private static final Pattern DATE = Pattern.compile("[+-]?(?=\\.?\\d)(?=.{4}-)(?!.*: )[\\d:.TtZz+ -]*(?<![: ])");

    /** JSON without white space between its tokens. */
    private static final Pattern COMPACT = Pattern.compile("(?:[^\"\\s]++|\"(?:[^\"\\\\]++|\\\\.)*+\")*+");

    private final Item item;
    private final StringBuilder yaml = new StringBuilder();
    /** Whether the item's ambiguous strings were unquoted, unless {@link #mask} says otherwise. */
    private final boolean hasPlainScalars;

    private final String mask;
    private int ambiguousStrings;

    private record Name(String text, boolean isPlain) {}

    private YamlLeaf(Item item) {
        this.item = item;
        hasPlainScalars = Set.of("yaml", "toml").contains(parameter("scalar"));
        mask = parameter("plain");
    }

    static Map<String, Object> properties(String name, Item item) throws IOException {
        ByteArrayResource document =
                new ByteArrayResource(new YamlLeaf(item).document(name).getBytes(StandardCharsets.UTF_8));
        Map<String, Object> properties = new LinkedHashMap<>();
        for (PropertySource<?> loaded : new YamlPropertySourceLoader().load(item.key(), document)) {
            for (String property : ((EnumerablePropertySource<?>) loaded).getPropertyNames()) {
                properties.put(property, loaded.getProperty(property));
            }
        }
        return properties;
    }

    private String parameter(String name) {
        Matcher found = Pattern.compile(";\\s*" + name + "=([^;\\s]*)").matcher(item.contentType());
        return found.find() ? found.group(1) : "";
    }

    /** Returns whether some version of YAML or TOML reads a text as other than a string, unless it is quoted. */
    private static boolean isAmbiguous(String text) {
        return Stream.of(WORD, NUMBER, DATE)
                .anyMatch(pattern -> pattern.matcher(text).matches());
    }

    private String document(String name) throws IOException {
        List<Name> names = names(name);
        for (Name part : names) {
            yaml.append("{? ")
                    .append(part.isPlain() ? part.text() : quoted(part.text()))
                    .append(" : ");
        }
        writeValue();
        return yaml.append(" }".repeat(names.size())).toString();
    }

    private List<Name> names(String name) {
        String[] segments = name.split("/", -1);
        String marks = "-".repeat(segments.length) + parameter("names");
        List<Name> names = new ArrayList<>();
        for (int at = 0; at < segments.length; at++) {
            char mark = marks.charAt(marks.length() - segments.length + at);
            String segment = segments[at];
            if (mark == 'j' && !names.isEmpty()) {
                names.add(new Name(names.remove(names.size() - 1).text() + "/" + segment, false));
            } else if (mark == 'e') {
                names.add(
                        new Name(StringUtils.uriDecode(segment.replaceAll("%+$", ""), StandardCharsets.UTF_8), false));
            } else {
                names.add(new Name(segment, mark == 'p' && isAmbiguous(segment)));
            }
        }
        return names;
    }

    private void writeValue() throws IOException {
        String text = item.text();
        if ("binary".equals(parameter("scalar"))
                || !Arrays.equals(text.getBytes(StandardCharsets.UTF_8), item.bytes())) {
            yaml.append("!!binary ").append(quoted(Base64.getEncoder().encodeToString(item.bytes())));
        } else if ("map".equals(parameter("scalar")) && "{}".equals(text)) {
            yaml.append(text);
        } else if (isTypedJson(text)) {
            try (JsonParser parser = JSON.createParser(text)) {
                parser.nextToken();
                writeJson(parser);
            }
        } else {
            yaml.append(hasPlainScalars && (text.isEmpty() || isAmbiguous(text)) ? text : quoted(text));
        }
    }

    /** A JSON object or string stays text, and so does a file, which has line breaks or blanks that an import would not store. */
    private boolean isTypedJson(String text) {
        if (!item.contentType().matches("application/json(; (scalar|names)=.*)?")
                || item.key().endsWith(".json") && !COMPACT.matcher(text).matches()) {
            return false;
        }
        try (JsonParser parser = JSON.createParser(text)) {
            JsonToken first = parser.nextToken();
            parser.skipChildren();
            return first != null
                    && first != JsonToken.START_OBJECT
                    && first != JsonToken.VALUE_STRING
                    && parser.nextToken() == null;
        } catch (IOException notJson) {
            return false;
        }
    }

    private void writeJson(JsonParser parser) throws IOException {
        JsonToken token = parser.currentToken();
        if (token.isStructStart()) {
            yaml.append(token.asString());
            while (!parser.nextToken().isStructEnd()) {
                if (parser.currentToken() == JsonToken.FIELD_NAME) {
                    yaml.append("? ").append(string(parser.getText())).append(" : ");
                    parser.nextToken();
                }
                writeJson(parser);
                yaml.append(" , ");
            }
            yaml.append(parser.currentToken().asString());
        } else {
            yaml.append(token == JsonToken.VALUE_STRING ? string(parser.getText()) : parser.getText());
        }
    }

    /** Each hex digit of the mask covers four of the ambiguous strings, from its lowest bit on. */
    private String string(String text) {
        if (!hasPlainScalars || !isAmbiguous(text)) {
            return quoted(text);
        }
        int digit = ambiguousStrings / 4;
        int bit = 1 << (ambiguousStrings % 4);
        ambiguousStrings++;
        boolean isPlain = mask.isEmpty()
                || digit < mask.length() && (Math.max(Character.digit(mask.charAt(digit), 16), 0) & bit) != 0;
        return isPlain ? text : quoted(text);
    }

    private static String quoted(String text) {
        StringBuilder quoted = new StringBuilder("\"");
        for (char unit : text.toCharArray()) {
            if (unit >= ' ' && unit <= '~' && unit != '"' && unit != '\\') {
                quoted.append(unit);
            } else {
                quoted.append("\\u").append(HexFormat.of().toHexDigits(unit));
            }
        }
        return quoted.append('"').toString();
    }
}
