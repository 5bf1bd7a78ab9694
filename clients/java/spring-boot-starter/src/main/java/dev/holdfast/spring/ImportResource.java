package dev.holdfast.spring;

import java.util.List;
import org.springframework.boot.context.config.ConfigDataResource;

/** One {@code holdfast:} location of {@code spring.config.import}. */
final class ImportResource extends ConfigDataResource {
    private final List<String> prefixes;
    private final boolean allowsEmpty;
    private final boolean isOfProfile;

    ImportResource(List<String> prefixes, boolean allowsEmpty, boolean isOfProfile) {
        this.isOfProfile = isOfProfile;
        this.prefixes = prefixes;
        this.allowsEmpty = allowsEmpty;
    }

    List<String> prefixes() {
        return prefixes;
    }

    boolean allowsEmpty() {
        return allowsEmpty;
    }

    /** Returns whether the file of a profile names it. */
    boolean isOfProfile() {
        return isOfProfile;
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
