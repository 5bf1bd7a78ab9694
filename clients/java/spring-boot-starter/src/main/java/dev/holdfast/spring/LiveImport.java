package dev.holdfast.spring;

import dev.holdfast.Config;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LiveConfig;
import dev.holdfast.LiveOptions;
import java.io.IOException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.Set;

/** The live config behind one import. It has a client of its own, because it exists before all beans and outlives a failed start. */
final class LiveImport {
    private final ImportResource resource;
    private final Imports imports;
    private final Holdfast holdfast;
    private final LiveConfig live;
    private volatile ImportedProperties source;

    LiveImport(ImportResource resource, HoldfastProperties settings, Imports imports) {
        this.resource = resource;
        this.imports = imports;
        holdfast = settings.connect();
        try {
            live = holdfast.liveConfig(resource.prefixes(), options(settings.config()));
        } catch (HoldfastException | IllegalArgumentException | InterruptedException e) {
            holdfast.close();
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
            throw new HoldfastStartException("import " + resource + " from the namespace " + holdfast.namespace(), e);
        }
    }

    private LiveOptions options(HoldfastProperties.ImportedConfig settings) {
        LiveOptions options = LiveOptions.defaults()
                .onChange(this::apply)
                .health(imports::checkReadiness)
                .labels(settings.labels())
                .confirmLater();
        if (!settings.refresh()) {
            options = options.once();
        }
        if (settings.released()) {
            options = options.released();
        }
        if (resource.allowsEmpty()) {
            options = options.allowEmpty();
        }
        if (settings.cache() != null) {
            String name = URLEncoder.encode(
                    holdfast.namespace() + ":" + String.join(";", resource.prefixes()), StandardCharsets.UTF_8);
            options = options.cacheFile(Path.of(settings.cache(), name + ".json"));
        }
        return options;
    }

    private void apply(Config config) throws IOException {
        // Only the last prefix selects the release, which has its own list of layers.
        for (String prefix : resource.prefixes()) {
            if (!config.prefixes().contains(prefix.endsWith("/") ? prefix : prefix + "/")) {
                throw new IllegalArgumentException(
                        "it lacks the layer " + prefix + "; name all prefixes in `holdfast config release create`");
            }
        }
        ImportedProperties next = ImportedProperties.of(resource.toString(), config);
        if (live != null) {
            Set<String> stale = imports.refresh(source, next);
            if (!stale.isEmpty()) {
                live.warn("needs a restart, because these beans may keep old values: " + String.join(", ", stale));
            }
        }
        source = next;
    }

    ImportedProperties source() {
        return source;
    }

    LiveConfig live() {
        return live;
    }

    Holdfast holdfast() {
        return holdfast;
    }

    void close() {
        holdfast.close();
    }

    @Override
    public String toString() {
        return resource.toString();
    }
}
