package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.boot.env.YamlPropertySourceLoader;
import org.springframework.context.ApplicationListener;
import org.springframework.core.Ordered;
import org.springframework.core.env.EnumerablePropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.io.FileSystemResource;

/**
 * Spring gets the same properties through Holdfast as from the file. {@code YAML_SAMPLES} can name a directory of further
 * files.
 */
@Tag("spring")
@ExtendWith(HoldfastExtension.class)
class YamlTest {
    private static final String TRICKY = """
            app:
              switches: {a: on, b: "on", c: No, d: y, e: TRUE, f: ~, g: null, h: "null", i: , j: ""}
              numbers: {a: 0644, b: "0644", c: 1.10, d: 1e3, e: 0x1F, f: 1_000, g: 12:30, h: .5, i: -.inf, j: +1, k: 089, l: 1.2.3}
              big: 123456789012345678901234567890
              date: 2027-01-05 10:00:00
              empty: {list: [], map: {}}
              codes: {404: absent, "500": broken, on: key, 1.5: fraction}
              paths:
                "[/api/**]": open
                /plain/path: a
                a/b: joined
                "100%": full
                a: {c: beside}
              dotted.name: {inner: 1}
              routes:
                - id: first
                  flags: [no, "no", 010, "010", 1.0, null, {}, [], [[1]]]
                  "200": &text |
                    two
                    lines: "quoted" \\ ü 😀
                - *text
              json: '{"a": [1]}'
              list.json: "[1, 2]"
              placeholder: ${HOME:none}
              binary: !!binary AP8=
              merged: {<<: {a: 1, b: 2}, b: 3}
            ---
            app.later: document
            """;

    @TestFactory
    Stream<DynamicTest> springSeesTheSameProperties(HoldfastServer server, @TempDir Path directory) throws IOException {
        List<Path> files = new ArrayList<>(List.of(Files.writeString(directory.resolve("tricky.yml"), TRICKY)));
        if (System.getenv("YAML_SAMPLES") != null) {
            try (Stream<Path> samples = Files.list(Path.of(System.getenv("YAML_SAMPLES")))) {
                samples.sorted().forEach(files::add);
            }
        }
        return files.stream()
                .map(file -> DynamicTest.dynamicTest(file.getFileName().toString(), () -> compare(server, file)));
    }

    private static void compare(HoldfastServer server, Path file) throws Exception {
        Map<String, String> expected = new TreeMap<>();
        for (PropertySource<?> document : new YamlPropertySourceLoader().load("file", new FileSystemResource(file))) {
            Map<String, String> properties = properties(document);
            // An import takes the documents that are active without a profile, and leaves their conditions out.
            List<String> conditions = Stream.of("spring.profiles", "spring.config.activate.on-profile")
                    .filter(properties::containsKey)
                    .toList();
            if (conditions.stream()
                    .allMatch(name -> new StandardEnvironment()
                            .matchesProfiles(
                                    document.getProperty(name).toString().split(",")))) {
                conditions.forEach(properties::remove);
                expected.putAll(properties);
            }
        }
        String prefix = UUID.randomUUID() + "/";
        new Cli(server).run("config", "import", file.toString(), "--prefix", prefix);

        Map<String, String> actual = imported(prefix);
        Set<String> names = new TreeSet<>(expected.keySet());
        names.addAll(actual.keySet());
        assertEquals(
                List.of(),
                names.stream()
                        .filter(name -> !Objects.equals(expected.get(name), actual.get(name)))
                        .map(name -> name + ": " + actual.get(name) + " instead of " + expected.get(name))
                        .toList());
    }

    /** Stops the start when the environment is ready, because the file is of another application. */
    private static Map<String, String> imported(String prefix) {
        Map<String, String> properties = new TreeMap<>();
        SpringApplicationBuilder application = Application.with().listeners(new Capture(prefix, properties));
        assertThrows(
                SpringApplication.AbandonedRunException.class,
                () -> application.run("--spring.config.import=optional:holdfast:" + prefix));
        return properties;
    }

    private record Capture(String prefix, Map<String, String> found)
            implements ApplicationListener<ApplicationEnvironmentPreparedEvent>, Ordered {
        @Override
        public int getOrder() {
            return HIGHEST_PRECEDENCE + 12;
        }

        @Override
        public void onApplicationEvent(ApplicationEnvironmentPreparedEvent event) {
            found.putAll(properties(event.getEnvironment().getPropertySources().get("holdfast:" + prefix)));
            throw new SpringApplication.AbandonedRunException();
        }
    }

    private static Map<String, String> properties(PropertySource<?> source) {
        Map<String, String> properties = new TreeMap<>();
        for (String name : ((EnumerablePropertySource<?>) source).getPropertyNames()) {
            Object value = source.getProperty(name);
            properties.put(
                    name,
                    value instanceof byte[] bytes
                            ? Arrays.toString(bytes)
                            : value == null ? "null" : value.getClass().getSimpleName() + " " + value);
        }
        return properties;
    }
}
