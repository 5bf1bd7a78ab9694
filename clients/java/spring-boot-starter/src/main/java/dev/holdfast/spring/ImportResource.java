package dev.holdfast.spring;

import java.util.List;
import org.springframework.boot.context.config.ConfigDataResource;

/** One {@code holdfast:} location of {@code spring.config.import}. */
final class ImportResource extends ConfigDataResource {
    private final List<String> prefixes;
    private final boolean allowsEmpty;
    private final HoldfastProperties settings;
    private final Imports imports;

    ImportResource(List<String> prefixes, boolean allowsEmpty, HoldfastProperties settings, Imports imports) {
        this.prefixes = prefixes;
        this.allowsEmpty = allowsEmpty;
        this.settings = settings;
        this.imports = imports;
    }

    List<String> prefixes() {
        return prefixes;
    }

    boolean allowsEmpty() {
        return allowsEmpty;
    }

    HoldfastProperties settings() {
        return settings;
    }

    /** Returns the imports of the application, or null if the config is read without a {@code SpringApplication}. */
    Imports imports() {
        return imports;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof ImportResource resource && prefixes.equals(resource.prefixes);
    }

    @Override
    public int hashCode() {
        return prefixes.hashCode();
    }

    @Override
    public String toString() {
        return ImportResolver.SCHEME + String.join(";", prefixes);
    }
}
