package dev.holdfast.driver;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import dev.holdfast.Config;
import dev.holdfast.Holdfast;
import dev.holdfast.Item;
import dev.holdfast.LiveConfig;
import dev.holdfast.LiveOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The live config of the driver. */
final class Live {
    private Live() {}

    static LiveConfig start(Holdfast holdfast, JsonNode command) throws InterruptedException {
        String reject = command.path("reject").asText();
        LiveOptions options = LiveOptions.defaults().onChange(config -> {
            if (!reject.isEmpty() && tree(config).toString().contains(reject)) {
                throw new IllegalArgumentException("the config contains " + reject);
            }
        });
        if (command.hasNonNull("cache")) {
            options = options.cacheFile(Path.of(command.path("cache").asText()));
        }
        if (command.hasNonNull("health_file")) {
            options = options.health(
                    () -> Files.size(Path.of(command.path("health_file").asText())));
        }
        if (command.hasNonNull("release")) {
            return holdfast.liveConfig(List.of(command.path("release").asText()), options.released());
        }
        List<String> prefixes = new ArrayList<>();
        command.path("prefixes").forEach(prefix -> prefixes.add(prefix.asText()));
        return holdfast.liveConfig(prefixes, options);
    }

    static Map<String, Object> status(LiveConfig live) throws IOException {
        Map<String, Object> status = new HashMap<>(Map.of("config", tree(live.current())));
        live.followError().ifPresent(error -> status.put("follow_error", error));
        return status;
    }

    /** Nests the items of a config, whose names are paths. */
    static ObjectNode tree(Config config) throws IOException {
        ObjectNode root = Driver.JSON.createObjectNode();
        for (Map.Entry<String, Item> entry : config.items().entrySet()) {
            List<String> segments = List.of(entry.getKey().split("/"));
            ObjectNode parent = root;
            for (String segment : segments.subList(0, segments.size() - 1)) {
                parent = parent.get(segment) instanceof ObjectNode child ? child : parent.putObject(segment);
            }
            Item item = entry.getValue();
            boolean isJson = "{}".equals(item.text()) || item.contentType().contains("json");
            parent.set(
                    segments.get(segments.size() - 1),
                    isJson ? Driver.JSON.readTree(item.text()) : new TextNode(item.text()));
        }
        return root;
    }
}
