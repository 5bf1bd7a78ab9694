package dev.holdfast;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.List;
import java.util.TreeMap;
import org.junit.jupiter.api.Test;

/** Reads the cache files that released clients have written. They name their endpoint, so no client is started. */
class ConfigCacheTest {
    private static final String FIXTURES = System.getenv().getOrDefault("FIXTURES", "../../../tests/fixtures");
    private static final Path FOLDER = Path.of(FIXTURES, "4d293e7d", "caches");

    @Test
    void theKeysOfAReleasedClientAreReadWhole() throws IOException {
        check("keys", List.of("base/", "app/"), LiveOptions.defaults());
    }

    @Test
    void theReleaseOfAReleasedClientIsReadWhole() throws IOException {
        check("release", List.of("app/"), LiveOptions.defaults().released());
    }

    private static void check(String kind, List<String> prefixes, LiveOptions options) throws IOException {
        String recordedAt = Files.readString(FOLDER.resolve("endpoint.txt")).strip();
        LiveOptions cached = options.cacheFile(FOLDER.resolve("java-" + kind + ".json"));
        Config config = new ConfigCache(List.of(recordedAt), new Namespace("default"), prefixes, cached).load();
        assertEquals(Files.readString(FOLDER.resolve(kind + ".txt")), describe(config));
    }

    /** Has the form of the fixtures' keys.txt and release.txt. */
    private static String describe(Config config) {
        StringBuilder text =
                new StringBuilder(config.revision() + " " + config.release().orElse("-") + "\n");
        new TreeMap<>(config.items()).forEach((name, item) -> {
            String hex = HexFormat.of().formatHex(item.bytes());
            text.append("%s %s %s %d %s\n".formatted(name, item.key(), item.contentType(), item.revision(), hex));
        });
        return text.toString();
    }
}
