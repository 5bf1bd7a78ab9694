package dev.holdfast;

import java.nio.file.Path;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;

/** The options of a {@link LiveConfig}. They are immutable: each method returns a changed copy. */
public final class LiveOptions {
    private static final LiveOptions DEFAULTS = new LiveOptions();

    boolean isReleased;
    Listener listener = config -> {};
    HealthCheck health;
    int healthFailures = 5;
    Path cacheFile;
    Map<String, String> labels = Map.of();
    boolean allowsEmpty;
    boolean isOnce;
    boolean confirmsLater;

    private LiveOptions() {}

    /** Applies a config to the program. */
    @FunctionalInterface
    public interface Listener {
        /** Gets each config, also the first, before it takes effect. An exception rejects it, and aborts its rollout. */
        void apply(Config config) throws Exception;
    }

    /** Judges the running program. */
    @FunctionalInterface
    public interface HealthCheck {
        /** Returns if the program is well, and throws otherwise. It has 5 s. */
        void check() throws Exception;
    }

    /** Returns the options of a config that follows keys. */
    public static LiveOptions defaults() {
        return DEFAULTS;
    }

    /** Follows the releases of the last prefix instead of the keys. */
    public LiveOptions released() {
        return with(copy -> copy.isReleased = true);
    }

    /** Sets the listener. It gets the first config in the caller's thread, and the later ones in a thread of the config. */
    public LiveOptions onChange(Listener value) {
        return with(copy -> copy.listener = Objects.requireNonNull(value));
    }

    /** Sets a check that runs once a second while a rollout tests the program's release. Each failure starts the pause again. */
    public LiveOptions health(HealthCheck value) {
        return with(copy -> copy.health = Objects.requireNonNull(value));
    }

    /** Sets the number of failed checks, after the first that passed, after which the program has failed. The default is 5. */
    public LiveOptions healthFailures(int value) {
        if (value < 1) {
            throw new IllegalArgumentException("the number of failed checks must be at least 1");
        }
        return with(copy -> copy.healthFailures = value);
    }

    /**
     * Keeps the last good config in a file, which is used at the start if the cluster does not respond within 2 s, or
     * refuses with another error than {@code forbidden}, and if the endpoints are the same. It has the
     * values unencrypted, and only its owner can read it.
     */
    public LiveOptions cacheFile(Path value) {
        return with(copy -> copy.cacheFile = value.toAbsolutePath());
    }

    /** Sets the labels by which a rollout can select this consumer. */
    public LiveOptions labels(Map<String, String> value) {
        return with(copy -> copy.labels = Map.copyOf(value));
    }

    /** Accepts a prefix without keys, and a start without a release. */
    public LiveOptions allowEmpty() {
        return with(copy -> copy.allowsEmpty = true);
    }

    /** Keeps the first config, as a short job should. No rollout waits for it. */
    public LiveOptions once() {
        return with(copy -> copy.isOnce = true);
    }

    /**
     * Is for a program that learns only later whether it can start with the first config. Until it calls
     * {@link LiveConfig#confirm}, no config counts as the last good one, and no further one is applied.
     */
    public LiveOptions confirmLater() {
        return with(copy -> copy.confirmsLater = true);
    }

    private LiveOptions with(Consumer<LiveOptions> change) {
        LiveOptions copy = new LiveOptions();
        copy.isReleased = isReleased;
        copy.listener = listener;
        copy.health = health;
        copy.healthFailures = healthFailures;
        copy.cacheFile = cacheFile;
        copy.labels = labels;
        copy.allowsEmpty = allowsEmpty;
        copy.isOnce = isOnce;
        copy.confirmsLater = confirmsLater;
        change.accept(copy);
        return copy;
    }
}
