package dev.holdfast.spring;

import java.util.Arrays;
import java.util.List;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.Profiles;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;

/** Resolves locations such as {@code holdfast:base/;shop/}. A comma would start another import. */
final class ImportResolver implements ConfigDataLocationResolver<ImportResource> {
    static final String SCHEME = "holdfast:";

    @Override
    public boolean isResolvable(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return location.hasPrefix(SCHEME);
    }

    /** The connection settings may be in the file of a profile, which is not known yet. */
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
        Binder binder = context.getBinder();
        BindHandler strict = new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter());
        HoldfastProperties settings = binder.bindOrCreate("holdfast", Bindable.of(HoldfastProperties.class), strict);
        return List.of(new ImportResource(prefixes, location.isOptional(), settings, Imports.find(binder)));
    }
}
