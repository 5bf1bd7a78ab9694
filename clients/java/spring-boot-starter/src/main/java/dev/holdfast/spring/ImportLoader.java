package dev.holdfast.spring;

import java.util.List;
import java.util.Map;
import org.springframework.boot.context.config.ConfigData;
import org.springframework.boot.context.config.ConfigDataLoader;
import org.springframework.boot.context.config.ConfigDataLoaderContext;
import org.springframework.core.env.MapPropertySource;

/**
 * Only marks the place of an import among the property sources, ahead of the files of all profiles. Those files may have the
 * connection settings, and Spring Boot has not read them yet. {@link Imports} fills the place when it has.
 *
 * <p>So it also does no harm that Spring Cloud's {@code /actuator/refresh} calls this again.
 */
final class ImportLoader implements ConfigDataLoader<ImportResource> {
    /** The mark, which has no properties. */
    static final class Place extends MapPropertySource {
        private final ImportResource resource;

        Place(ImportResource resource) {
            super("the import " + resource, Map.of());
            this.resource = resource;
        }

        ImportResource resource() {
            return resource;
        }
    }

    @Override
    public ConfigData load(ConfigDataLoaderContext context, ImportResource resource) {
        return new ConfigData(List.of(new Place(resource)), ConfigData.Option.PROFILE_SPECIFIC);
    }
}
