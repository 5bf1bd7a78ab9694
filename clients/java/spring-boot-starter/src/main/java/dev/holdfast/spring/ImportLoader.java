package dev.holdfast.spring;

import java.util.List;
import org.springframework.boot.context.config.ConfigData;
import org.springframework.boot.context.config.ConfigDataLoader;
import org.springframework.boot.context.config.ConfigDataLoaderContext;

/** Loads an import as one property source, which overrides the files of all profiles. */
final class ImportLoader implements ConfigDataLoader<ImportResource> {
    @Override
    public ConfigData load(ConfigDataLoaderContext context, ImportResource resource) {
        Imports imports = resource.imports();
        // Spring Cloud's /actuator/refresh loads all imports again, and keeps the sources that do not come back.
        if (!resource.settings().enabled() || imports != null && imports.hasContext()) {
            return ConfigData.EMPTY;
        }
        LiveImport opened = new LiveImport(resource);
        if (imports == null) {
            opened.close();
        } else {
            imports.add(opened);
        }
        return new ConfigData(
                List.of(opened.source()),
                ConfigData.Option.PROFILE_SPECIFIC,
                ConfigData.Option.IGNORE_IMPORTS,
                ConfigData.Option.IGNORE_PROFILES);
    }
}
