package dev.holdfast.spring;

import java.util.Arrays;
import java.util.List;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.Profiles;
import org.springframework.boot.context.config.StandardConfigDataResource;

/** Resolves locations such as {@code holdfast:base/;shop/}. A comma would start another import. */
final class ImportResolver implements ConfigDataLocationResolver<ImportResource> {
    static final String SCHEME = "holdfast:";

    @Override
    public boolean isResolvable(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return location.hasPrefix(SCHEME);
    }

    /** An import that is resolved before the profiles are known would come after their files. */
    @Override
    public List<ImportResource> resolve(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return List.of();
    }

    @Override
    public List<ImportResource> resolveProfileSpecific(
            ConfigDataLocationResolverContext context, ConfigDataLocation location, Profiles profiles) {
        List<String> prefixes = Arrays.stream(
                        location.getNonPrefixedValue(SCHEME).split(";", -1))
                .map(String::strip)
                .toList();
        if (prefixes.stream()
                .anyMatch(prefix -> prefix.isEmpty() || prefix.startsWith("/") || prefix.contains(SCHEME))) {
            throw new HoldfastStartException(
                    "import " + location,
                    new IllegalArgumentException(
                            "expected prefixes of keys, as in holdfast:shop/ or holdfast:base/;shop/"));
        }
        boolean isOfProfile =
                context.getParent() instanceof StandardConfigDataResource file && file.getProfile() != null;
        return List.of(new ImportResource(prefixes, location.isOptional(), isOfProfile));
    }
}
