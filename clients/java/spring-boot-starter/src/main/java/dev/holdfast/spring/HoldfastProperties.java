package dev.holdfast.spring;

import dev.holdfast.Holdfast;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The settings below {@code holdfast}. In a pod that mounts the cluster's volume, none is needed.
 *
 * @param enabled Whether to use Holdfast. Without it, the starter has no beans, and its imports are empty.
 * @param endpoint Nodes or load balancers, each as a URL or as host:port.
 * @param namespace Namespace of locks and keys.
 * @param token Bearer token.
 * @param tokenFile File with a bearer token.
 * @param caFile PEM file with the CAs to trust instead of the JVM's.
 * @param certFile PEM file with a client certificate.
 * @param keyFile PEM file with the key of the client certificate.
 * @param tlsServerName Name in the nodes' certificate.
 * @param clientName Name that is shown with this application's locks and config.
 * @param podDir Directory at which the cluster's volume is mounted.
 * @param callTimeout Time of a call with all its retries, excluding any wait for a lock.
 * @param checkAtStart Whether to check the connection and the rights for all known locks at the start.
 * @param lockTtl TTL of the locks of the LockRegistry, and of a leadership.
 * @param leaderRole Role for which this application campaigns.
 * @param scheduler Settings of the locks of scheduled jobs.
 * @param config Settings of the imported config.
 */
@ConfigurationProperties(prefix = "holdfast", ignoreUnknownFields = false)
record HoldfastProperties(
        @DefaultValue("true") boolean enabled,
        @DefaultValue List<String> endpoint,
        String namespace,
        String token,
        String tokenFile,
        String caFile,
        String certFile,
        String keyFile,
        String tlsServerName,
        String clientName,
        String podDir,
        @DefaultValue("30s") Duration callTimeout,
        @DefaultValue("true") boolean checkAtStart,
        @DefaultValue("15s") Duration lockTtl,
        String leaderRole,
        @DefaultValue Scheduler scheduler,
        @DefaultValue ImportedConfig config) {
    HoldfastProperties {
        check("call-timeout", callTimeout, ChronoUnit.FOREVER.getDuration());
        check("lock-ttl", lockTtl, Duration.ofHours(1));
        if (scheduler.lockAtMostFor() != null) {
            check("scheduler.lock-at-most-for", scheduler.lockAtMostFor(), ChronoUnit.FOREVER.getDuration());
        }
        check("scheduler.max-ttl", scheduler.maxTtl(), Duration.ofHours(1));
    }

    /** Spring reads a number without a unit as milliseconds. */
    private static void check(String name, Duration value, Duration max) {
        if (value.compareTo(Duration.ofSeconds(1)) < 0) {
            throw new IllegalArgumentException(
                    "holdfast." + name + " is " + value.toMillis() + " ms, but must be at least 1s");
        }
        if (value.compareTo(max) > 0) {
            throw new IllegalArgumentException("holdfast." + name + " must be at most " + max.toHours() + "h");
        }
    }
    /**
     * The settings of the locks of scheduled jobs.
     *
     * @param lockAtMostFor Default of lockAtMostFor, unless the application has its own EnableSchedulerLock. Without it, a job keeps
     *     its lock while it runs.
     * @param maxTtl Longest time for which a replica that has died, or is cut off, keeps the lock of a job.
     */
    record Scheduler(
            Duration lockAtMostFor, @DefaultValue("1h") Duration maxTtl) {}

    /**
     * The settings of the imported config.
     *
     * @param released Whether to follow the releases of the last prefix instead of the keys.
     * @param refresh Whether to apply changes while the application runs.
     * @param cache Directory for the last good config, with which the application starts during an outage.
     * @param labels Labels by which a rollout can select this application.
     */
    record ImportedConfig(
            @DefaultValue("false") boolean released,
            @DefaultValue("true") boolean refresh,
            String cache,
            @DefaultValue Map<String, String> labels) {}

    /** Each property stands for the variable with the same name, so the client's rules for a pod's volume apply. */
    Holdfast connect() {
        Map<String, String> variables = new HashMap<>();
        variables.put("HOLDFAST_ENDPOINT", String.join(",", endpoint));
        variables.put("HOLDFAST_NAMESPACE", namespace);
        variables.put("HOLDFAST_TOKEN", token);
        variables.put("HOLDFAST_TOKEN_FILE", tokenFile);
        variables.put("HOLDFAST_CA_FILE", caFile);
        variables.put("HOLDFAST_CERT_FILE", certFile);
        variables.put("HOLDFAST_KEY_FILE", keyFile);
        variables.put("HOLDFAST_TLS_SERVER_NAME", tlsServerName);
        variables.put("HOLDFAST_CLIENT_NAME", clientName);
        variables.put("HOLDFAST_POD_DIR", podDir);
        try {
            return Holdfast.builder()
                    .variables(variables::get)
                    .timeout(callTimeout)
                    .connect();
        } catch (IllegalArgumentException e) {
            throw new HoldfastStartException("use its settings", e);
        }
    }

    /** Leaves the token out. */
    @Override
    public String toString() {
        return "the settings for " + endpoint;
    }
}
