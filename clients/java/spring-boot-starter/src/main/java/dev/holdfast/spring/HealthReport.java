package dev.holdfast.spring;

import dev.holdfast.Config;
import dev.holdfast.Holdfast;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The health of the connection and the config. It sends no request. */
record HealthReport(Holdfast holdfast, List<LiveImport> imports) {
    /** An outage is not "down", because restarting the application would not help. */
    boolean isUp() {
        return witness().lastContact().isPresent()
                && witness().isReachable()
                && imports.stream()
                        .allMatch(imported -> imported.live().followError().isEmpty());
    }

    /** The client of an import is in steady contact, whereas the application's own may be idle. */
    private Holdfast witness() {
        return imports.isEmpty() ? holdfast : imports.get(0).holdfast();
    }

    Map<String, Object> details() {
        Map<String, Object> details = new LinkedHashMap<>();
        details.put("namespace", holdfast.namespace());
        witness().lastContact().ifPresent(time -> details.put("lastContact", time.toString()));
        for (LiveImport imported : imports) {
            Config config = imported.live().current();
            Map<String, Object> state = new LinkedHashMap<>();
            config.release().ifPresent(release -> state.put("release", release));
            state.put("revision", config.revision());
            state.put("fromCache", imported.live().isFromCache());
            imported.live().followError().ifPresent(error -> state.put("error", error));
            details.put(imported.toString(), state);
        }
        return details;
    }
}
