package dev.holdfast;

import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.Map;

/** The file with the last good config. A config is good when it has been applied, and a release when its rollout has ended too. */
final class ConfigCache {
    private final Path file;
    private final String source;
    private final boolean isReleased;

    private boolean isConfirmed;
    private Config unsaved;
    /** The revision of the assigned release, or 0 while that is provisional. */
    private long currentRelease;

    ConfigCache(List<String> endpoints, Namespace namespace, List<String> prefixes, LiveOptions options) {
        file = options.cacheFile;
        isReleased = options.isReleased;
        isConfirmed = !options.confirmsLater;
        source = new String(
                Json.write(List.of(endpoints, namespace.name(), prefixes, isReleased)), StandardCharsets.UTF_8);
    }

    /** Returns the saved config if it is intact and of this source, or else null. */
    Config load() {
        try {
            Json saved = file == null ? Json.ABSENT : Json.parse(Files.readAllBytes(file));
            return saved.get("version").number() == 1
                            && source.equals(saved.get("source").text())
                    ? Config.of(saved.get("config"))
                    : null;
        } catch (IOException | IllegalArgumentException unusable) {
            return null;
        }
    }

    synchronized void applied(Config config) {
        unsaved = config;
        saveIfGood();
    }

    synchronized void assigned(long revision, boolean isProvisional) {
        currentRelease = isProvisional ? 0 : revision;
        saveIfGood();
    }

    synchronized void confirm() {
        isConfirmed = true;
        saveIfGood();
    }

    private void saveIfGood() {
        if (file == null || unsaved == null || !isConfirmed || isReleased && unsaved.revision() != currentRelease) {
            return;
        }
        try {
            replaceFile(Json.write(Map.of("version", 1, "source", source, "config", unsaved.fields())));
        } catch (IOException e) {
            Threads.warn("cannot save the config in " + file + ": " + e);
        }
        unsaved = null;
    }

    /** On a POSIX file system, only its owner can read a temporary file. */
    private void replaceFile(byte[] contents) throws IOException {
        if (!Files.isDirectory(file.getParent())) {
            Files.createDirectories(file.getParent());
        }
        Path temporary = Files.createTempFile(file.getParent(), ".holdfast", null);
        try {
            try (FileOutputStream output = new FileOutputStream(temporary.toFile())) {
                output.write(contents);
                output.getFD().sync();
            }
            Files.move(temporary, file, StandardCopyOption.ATOMIC_MOVE);
        } finally {
            Files.deleteIfExists(temporary);
        }
    }
}
