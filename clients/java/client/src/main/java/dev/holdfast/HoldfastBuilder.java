package dev.holdfast;

import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.UnaryOperator;

/**
 * Collects the settings of a client. Those that it does not get come from the {@code HOLDFAST_*} variables and the pod's volume,
 * unless it gets {@link #endpoints}. It is not safe for concurrent use.
 */
public final class HoldfastBuilder {
    private final Map<String, String> given = new HashMap<>();
    private UnaryOperator<String> variables = System::getenv;
    private Duration timeout = Duration.ofSeconds(30);
    private Duration attemptTimeout = Duration.ofSeconds(5);

    HoldfastBuilder() {}

    /**
     * Names the nodes or load balancers, each as a URL or as {@code host:port}. The latter means HTTPS if a CA file, a certificate
     * or a server name is set. With this, no variable and no pod's volume is read.
     */
    public HoldfastBuilder endpoints(String... values) {
        return set(Settings.ENDPOINT, String.join(",", values));
    }

    /** Sets the namespace of locks and keys. The default is {@code default}. */
    public HoldfastBuilder namespace(String value) {
        return set(Settings.NAMESPACE, value);
    }

    /** Sets a bearer token. It is sent to every endpoint, and makes {@code host:port} mean HTTPS. */
    public HoldfastBuilder token(String value) {
        given.put(Settings.TOKEN_FILE, "");
        return set(Settings.TOKEN, value);
    }

    /** Sets a file with a bearer token, which is read again for every request. */
    public HoldfastBuilder tokenFile(Path value) {
        return set(Settings.TOKEN_FILE, value.toString());
    }

    /** Sets a PEM file with the CAs to trust instead of the JVM's. It is read again for every connection. */
    public HoldfastBuilder caFile(Path value) {
        return set(Settings.CA_FILE, value.toString());
    }

    /** Sets the PEM files of a client certificate and its key, which are read again for every connection. */
    public HoldfastBuilder certificate(Path certFile, Path keyFile) {
        return set(Settings.CERT_FILE, certFile.toString()).set(Settings.KEY_FILE, keyFile.toString());
    }

    /** Sets the name in the nodes' certificate. The default is the endpoint's host. */
    public HoldfastBuilder serverName(String value) {
        return set(Settings.SERVER_NAME, value);
    }

    /** Sets the name that is shown with this client's locks and live configs. The default has the host and the program. */
    public HoldfastBuilder clientName(String value) {
        return set(Settings.CLIENT_NAME, value);
    }

    /** Limits a call with all its retries, excluding any wait for a lock. The default is 30 s. */
    public HoldfastBuilder timeout(Duration value) {
        timeout = positive(value);
        return this;
    }

    /** Limits one attempt, excluding any wait for a lock. The default is 5 s. */
    public HoldfastBuilder attemptTimeout(Duration value) {
        attemptTimeout = positive(value);
        return this;
    }

    /** Replaces the environment as the source of variables. It gets a name such as {@code HOLDFAST_ENDPOINT}, and may return null. */
    public HoldfastBuilder variables(UnaryOperator<String> source) {
        variables = Objects.requireNonNull(source);
        return this;
    }

    /**
     * Returns the client. It reads the files that the settings name, and sends no request.
     *
     * @throws IllegalArgumentException if there is no endpoint, or a setting is unusable
     */
    public Holdfast connect() {
        boolean readsEnvironment = !given.containsKey(Settings.ENDPOINT);
        Settings settings = new Settings(
                name -> given.containsKey(name) || !readsEnvironment ? given.get(name) : variables.apply(name),
                readsEnvironment);
        Transport transport = new Transport(settings, Clock.nanos(timeout), Clock.nanos(attemptTimeout));
        return new Holdfast(transport, new Locks(transport), new Namespace(settings.namespace()));
    }

    private HoldfastBuilder set(String variable, String value) {
        given.put(variable, Objects.requireNonNull(value));
        return this;
    }

    private static Duration positive(Duration value) {
        if (value.isNegative() || value.isZero()) {
            throw new IllegalArgumentException("a timeout must be positive, but it is " + value);
        }
        return value;
    }
}
