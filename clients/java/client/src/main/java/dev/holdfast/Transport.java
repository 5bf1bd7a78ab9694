package dev.holdfast;

import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;

/** The endpoints, threads and running calls that the clients of all namespaces share. */
final class Transport {
    private final Threads threads = new Threads();
    private final ReplacedClusters replaced = new ReplacedClusters();
    private final List<Route> routes = new ArrayList<>();
    private final Set<Call> calls = ConcurrentHashMap.newKeySet();
    /** Ends each watch and live config that is open. */
    private final Set<Runnable> closers = ConcurrentHashMap.newKeySet();

    private final Function<Endpoint, String> tokens;
    private final boolean hasCredentialFile;
    private final String clientName;
    private final long timeout;
    private final long attemptTimeout;

    private volatile Route preferred;
    private volatile Instant lastContact;
    private volatile boolean isReachable = true;
    private volatile boolean isClosing;
    private volatile boolean isClosed;

    Transport(Settings settings, long timeout, long attemptTimeout) {
        this.timeout = timeout;
        this.attemptTimeout = attemptTimeout;
        List<Endpoint> endpoints = settings.endpoints();
        tokens = settings.tokens();
        hasCredentialFile = settings.hasCredentialFile();
        clientName = settings.clientName();
        Tls tls = new Tls(settings);
        endpoints.forEach(endpoint -> routes.add(new Route(endpoint, null, tls, threads)));
        HttpProxy proxy = HttpProxy.fromEnvironment();
        if (proxy != null) {
            endpoints.stream()
                    .filter(proxy::appliesTo)
                    .forEach(endpoint -> routes.add(new Route(endpoint, proxy, tls, threads)));
        }
        preferred = routes.get(0);
    }

    Call start(Request request) {
        Call call = new Call(this, request);
        calls.add(call);
        call.done().thenRun(() -> calls.remove(call));
        // Closing sets the flag first and then looks for calls, so in this order one of the two sees the other.
        if (isClosed && !request.isCleanUp) {
            call.cancel(Failure.closed());
        }
        call.start();
        return call;
    }

    /** Makes a call that does not wait. An interrupt fails it, and stays set. */
    Response send(Request request) {
        Failure interrupted = Failure.of("interrupted", "the thread was interrupted");
        if (Thread.currentThread().isInterrupted()) {
            throw interrupted.toException();
        }
        Call call = start(request);
        try {
            return call.await().orThrow();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return call.cancel(interrupted).orThrow();
        }
    }

    Threads threads() {
        return threads;
    }

    ReplacedClusters replaced() {
        return replaced;
    }

    String tokenFor(Endpoint endpoint) {
        return tokens.apply(endpoint);
    }

    boolean hasCredentialFile() {
        return hasCredentialFile;
    }

    String clientName() {
        return clientName;
    }

    long timeout() {
        return timeout;
    }

    long attemptTimeout() {
        return attemptTimeout;
    }

    /** Returns the configured URLs in a fixed order. */
    List<String> endpoints() {
        return routes.stream()
                .map(route -> route.endpoint().toString())
                .distinct()
                .sorted()
                .toList();
    }

    int routeCount() {
        return routes.size();
    }

    /** Returns the route at which a call starts. */
    Route preferred() {
        return preferred;
    }

    Route after(Route route) {
        return routes.get((routes.indexOf(route) + 1) % routes.size());
    }

    void responded(Route route) {
        preferred = route;
        noteContact();
    }

    void noteContact() {
        lastContact = Instant.now();
        isReachable = true;
    }

    void failed(Route route) {
        route.dropIdle();
        isReachable = false;
    }

    /** Makes calls start elsewhere, after the stream on a route has failed. */
    void leave(Route route) {
        failed(route);
        if (preferred == route) {
            preferred = after(route);
        }
    }

    Instant lastContact() {
        return lastContact;
    }

    boolean isReachable() {
        return isReachable;
    }

    void addCloser(Runnable closer) {
        closers.add(closer);
        if (isClosing) {
            closers.remove(closer);
            throw Failure.closed().toException();
        }
    }

    void removeCloser(Runnable closer) {
        closers.remove(closer);
    }

    void closeFollowers() {
        isClosing = true;
        closers.forEach(Runnable::run);
    }

    void close() {
        isClosed = true;
        calls.stream().filter(call -> !call.isCleanUp()).forEach(call -> call.cancel(Failure.closed()));
        routes.forEach(Route::close);
        threads.retire();
    }
}
