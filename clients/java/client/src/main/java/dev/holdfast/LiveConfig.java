package dev.holdfast;

import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** Config in memory that is replaced as a whole when it changes. It has two threads until it is closed. */
public final class LiveConfig implements AutoCloseable {
    private static final long CACHE_DELAY = 2 * Clock.SECOND;
    private static final long RESTART_PAUSE_SECONDS = 1;

    private final Transport transport;
    private final LiveOptions options;
    private final Inbox inbox = new Inbox();
    private final Reporter reporter;
    private final ConfigCache cache;
    private final Follower follower;
    private final Thread receiver;
    private final Runnable closer = this::close;
    private final AtomicBoolean isConfirmed = new AtomicBoolean();
    private final AtomicBoolean isClosed = new AtomicBoolean();

    private volatile Config current;
    private volatile boolean isFromCache;

    private LiveConfig(Transport transport, Namespace namespace, List<String> prefixes, LiveOptions options) {
        this.transport = transport;
        this.options = options;
        reporter = new Reporter(transport, namespace, prefixes, options);
        cache = new ConfigCache(transport.endpoints(), namespace, prefixes, options);
        follower = options.isReleased
                ? new ReleaseFollower(transport, prefixes, options, reporter, inbox, cache)
                : new KeyFollower(transport, namespace, prefixes, reporter, inbox);
        receiver = transport.threads().create("config-receiver", this::keepReceiving);
    }

    static LiveConfig start(Transport transport, Namespace namespace, List<String> prefixes, LiveOptions options)
            throws InterruptedException {
        if (prefixes.isEmpty()) {
            throw new IllegalArgumentException("a live config needs a prefix");
        }
        prefixes.forEach(Names::utf8);
        List<String> folders = prefixes.stream()
                .map(prefix -> prefix.isEmpty() || prefix.endsWith("/") ? prefix : prefix + "/")
                .toList();
        LiveConfig live = new LiveConfig(transport, namespace, folders, options);
        transport.addCloser(live.closer);
        try {
            live.receiver.start();
            live.applyFirst();
        } finally {
            if (live.current == null) {
                live.close();
            }
        }
        if (options.isOnce && !options.isReleased) {
            live.stopReceiving();
        }
        if (!options.confirmsLater) {
            live.confirm();
        }
        return live;
    }

    /** Returns the config in effect, without a request. Read values that belong together from one result. */
    public Config current() {
        return current;
    }

    /** Returns whether the config in effect is the copy from the cache file. */
    public boolean isFromCache() {
        return isFromCache;
    }

    /** Returns why changes do not arrive at present, such as a token that has expired. The config stays, and the client keeps trying. */
    public Optional<String> followError() {
        return inbox.followerFailure().map(Failure::toString);
    }

    /** Logs a warning, and shows it in the cluster's status of this consumer. It rejects nothing. */
    public void warn(String message) {
        Threads.warn(message);
        reporter.unhealthy(message, false);
    }

    /** Declares that the program has started with the first config. It is needed only with {@link LiveOptions#confirmLater}. */
    public void confirm() {
        if (!isConfirmed.getAndSet(true) && !isClosed.get()) {
            cache.confirm();
            if (!options.isOnce) {
                transport
                        .threads()
                        .create("config-listener", this::keepApplying)
                        .start();
            }
        }
    }

    /** Stops following, and lets the cluster know within a second. The last config can still be read. */
    @Override
    public void close() {
        close(() -> {});
    }

    /** Works like {@link #close}, and rejects the config in effect. That withdraws its release, if it is being rolled out. */
    public void reject(Throwable reason) {
        close(() -> reporter.rejected(current, reason));
    }

    private void close(Runnable lastChange) {
        if (!isClosed.getAndSet(true)) {
            transport.removeCloser(closer);
            stopReceiving();
            inbox.fail(Failure.of(Failure.CLOSED, "the live config is closed"));
            lastChange.run();
            reporter.leave();
        }
    }

    private void stopReceiving() {
        receiver.interrupt();
        follower.stop();
    }

    private void keepReceiving() {
        boolean isLogged = false;
        try {
            while (!isClosed.get()) {
                try {
                    follower.follow();
                } catch (HoldfastException e) {
                    isLogged &= inbox.followerFailure()
                            .filter(last -> last.is(e.code()))
                            .isPresent();
                    if (current != null && !isLogged && !isClosed.get()) {
                        isLogged = true;
                        Threads.warn("keeping " + current + ", because it cannot be followed: " + e.getMessage());
                    }
                    inbox.followerFails(e.failure());
                }
                TimeUnit.SECONDS.sleep(RESTART_PAUSE_SECONDS);
            }
        } catch (InterruptedException closed) {
            Thread.currentThread().interrupt();
        }
    }

    private void applyFirst() throws InterruptedException {
        Config cached = cache.load();
        long until = cached == null ? Clock.NEVER : Clock.now() + CACHE_DELAY;
        HoldfastException rejection = null;
        while (true) {
            Inbox.Delivery delivery;
            try {
                delivery = inbox.take(until);
            } catch (HoldfastException e) {
                if (cached != null && !e.failure().is(Failure.FORBIDDEN, Failure.CONFIG_UNUSABLE, Failure.CLOSED)) {
                    break;
                }
                throw rejection == null ? e.failure().toException() : rejection;
            }
            if (delivery == null) {
                break;
            }
            Config config = delivery.config().get();
            rejection = apply(config, false);
            if (rejection == null) {
                return;
            }
            if (cached != null && emptyPrefix(config).isEmpty()) {
                Threads.warn(rejection.getMessage());
                break;
            }
            // After the rejection of a provisional release, its withdrawal brings the current one.
            if (!delivery.isProvisional()) {
                throw rejection;
            }
        }
        Threads.warn("using the last good config, which is " + cached
                + followError().map(error -> ": " + error).orElse(""));
        rejection = apply(cached, true);
        if (rejection != null) {
            throw rejection;
        }
    }

    private void keepApplying() {
        while (!isClosed.get()) {
            try {
                Config config = inbox.take(Clock.NEVER).config().get();
                HoldfastException rejection = isClosed.get() ? null : apply(config, false);
                if (rejection != null) {
                    Threads.warn("keeping " + current + ": " + rejection.getMessage());
                }
            } catch (HoldfastException | InterruptedException ignored) {
                // The receiver has logged its failure, and only closing ends this thread.
            }
        }
    }

    private Optional<String> emptyPrefix(Config config) {
        return config.prefixes().stream()
                .filter(prefix -> !options.allowsEmpty && config.keyCount(prefix) == 0)
                .findFirst();
    }

    /** Makes a config the current one unless it is rejected, and reports the result. Returns the rejection, or null. */
    private HoldfastException apply(Config config, boolean isCached) {
        try {
            Optional<String> empty = emptyPrefix(config);
            if (empty.isPresent()) {
                throw new IllegalStateException("no key starts with \"" + empty.get() + "\"");
            }
            options.listener.apply(config);
        } catch (Exception | LinkageError | AssertionError | StackOverflowError e) {
            reporter.rejected(config, e);
            String message = config + " is rejected: " + Objects.requireNonNullElse(e.getMessage(), e.toString());
            return new Failure(Failure.CONFIG_UNUSABLE, 0, message, Applied.NO, Failure.Kind.DEFINITE, Json.ABSENT, e)
                    .toException();
        }
        current = config;
        isFromCache = isCached;
        cache.applied(config);
        reporter.applied(config);
        return null;
    }
}
