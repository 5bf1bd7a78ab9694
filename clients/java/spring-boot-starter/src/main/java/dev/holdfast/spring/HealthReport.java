package dev.holdfast.spring;

import dev.holdfast.Config;
import dev.holdfast.Holdfast;
import java.time.Instant;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** The health of the connection and the config. It sends no request. */
record HealthReport(Holdfast holdfast, List<LiveImport> imports) {
    /** An outage is not "down", because restarting the application would not help. */
    boolean isUp() {
        return latest().isReachable();
    }

    /** Returns the client with the most recent contact. A watch has one every second. */
    private Holdfast latest() {
        return Stream.concat(Stream.of(holdfast), imports.stream().map(LiveImport::holdfast))
                .max(Comparator.comparing(client -> client.lastContact().orElse(Instant.MIN)))
                .orElseThrow();
    }

    Map<String, Object> details() {
        Map<String, Object> details = new LinkedHashMap<>();
        details.put("namespace", holdfast.namespace());
        latest().lastContact().ifPresent(time -> details.put("lastContact", time.toString()));
        for (LiveImport imported : imports) {
            Config config = imported.live().current();
            Map<String, Object> state = new LinkedHashMap<>();
            config.release().ifPresent(release -> state.put("release", release));
            state.put("revision", config.revision());
            state.put("fromCache", imported.live().isFromCache());
            details.put(imported.toString(), state);
        }
        return details;
    }
}
