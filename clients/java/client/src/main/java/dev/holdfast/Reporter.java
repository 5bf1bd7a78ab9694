package dev.holdfast;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** Keeps the state that a consumer reports to the cluster, and sends it (C19). */
final class Reporter {
    static final long PERIOD = 10 * Clock.SECOND;

    private static final int ERROR_BYTES_MAX = 250;
    private static final long LAST_REPORT_TIMEOUT = Clock.SECOND;

    private final Transport transport;
    private final Namespace namespace;
    private final Map<String, Object> identity;
    private final boolean isReleased;

    private long sequence;
    private long received;
    private long applied;
    private long keys;
    private boolean hasFailed;
    private String error;
    /** Completes at the next change that must be reported at once. */
    private CompletableFuture<Void> outdated = new CompletableFuture<>();

    Reporter(Transport transport, Namespace namespace, List<String> prefixes, LiveOptions options) {
        this.transport = transport;
        this.namespace = namespace;
        isReleased = options.isReleased;
        identity = Map.of(
                "id",
                Names.randomId(),
                "name",
                transport.clientName(),
                "prefixes",
                prefixes,
                "labels",
                options.labels,
                "released",
                options.isReleased,
                "once",
                options.isOnce);
    }

    synchronized void received(long revision) {
        // The program may be stuck in the release that came in between.
        if (isReleased && received != 0 && applied == revision) {
            applied = 0;
        }
        received = revision;
        hasFailed = false;
    }

    synchronized void applied(Config config) {
        applied = config.revision();
        keys = config.prefixes().stream().mapToLong(config::keyCount).sum();
        hasFailed &= received != applied;
        outdated.complete(null);
    }

    synchronized void rejected(Config config, Throwable why) {
        error = describe(why);
        if (received == config.revision()) {
            hasFailed = true;
            // A failure with the revision as applied would be one of health, which a rollout may tolerate.
            applied = applied == received ? 0 : applied;
        }
        outdated.complete(null);
    }

    synchronized void unhealthy(String why, boolean isFatal) {
        error = Names.shortened(why, ERROR_BYTES_MAX);
        hasFailed |= isFatal;
    }

    private static String describe(Throwable error) {
        return Names.shortened(Objects.requireNonNullElse(error.getMessage(), error.toString()), ERROR_BYTES_MAX);
    }

    synchronized boolean isInEffect() {
        return received != 0 && applied == received && !hasFailed;
    }

    synchronized boolean hasFailed() {
        return hasFailed;
    }

    /** Returns a future that completes at the next urgent change. Call it before the report to which it belongs. */
    synchronized CompletableFuture<Void> nextChange() {
        outdated = new CompletableFuture<>();
        return outdated;
    }

    /** Returns a report. Unless the program is known to be well, it does not say that the received config runs. */
    synchronized Request report(boolean isWell, long wait) {
        Map<String, Object> fields = fields();
        if (!isWell && isInEffect()) {
            fields.put("applied", 0);
        }
        return wait == 0 ? request().json(fields) : request().waitingJson(fields, Clock.now() + wait);
    }

    /** Sends the last report. After an error, the cluster forgets the consumer later. */
    void leave() {
        Request request;
        synchronized (this) {
            Map<String, Object> fields = fields();
            fields.put("leaving", !hasFailed);
            // Only a rejection stops a rollout, so it is worth the whole time of a call.
            request = request().json(fields);
            request.timeout = hasFailed ? transport.attemptTimeout() : LAST_REPORT_TIMEOUT;
        }
        Threads.await(transport.start(request).done(), Clock.NEVER);
    }

    private Request request() {
        return new Request("POST", namespace.path("consumers")).hedged(Request.WRITE_HEDGE);
    }

    private Map<String, Object> fields() {
        sequence++;
        Map<String, Object> fields = new LinkedHashMap<>(identity);
        fields.put("sequence", sequence);
        fields.put("received", received);
        fields.put("applied", applied);
        fields.put("keys", keys);
        fields.put("failed", hasFailed);
        fields.put("error", error);
        return fields;
    }
}
