package dev.holdfast.junit;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/** Picks values from a JSON text. */
final class JsonValues {
    private JsonValues() {}

    /** Returns the scalars whose JSON pointers match a regular expression. */
    static List<String> at(String json, String pointers) throws IOException {
        List<String> values = new ArrayList<>();
        try (JsonParser parser = new JsonFactory().createParser(json)) {
            for (JsonToken token = parser.nextToken(); token != null; token = parser.nextToken()) {
                if (token.isScalarValue()
                        && parser.getParsingContext().pathAsPointer().toString().matches(pointers)) {
                    values.add(parser.getText());
                }
            }
        }
        return values;
    }
}
