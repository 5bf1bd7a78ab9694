package dev.holdfast;

import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import org.apache.hc.core5.http.ClassicHttpResponse;

/** One HTTP request of a call. It runs on a worker, and its call ends it by closing its connection. */
final class Attempt {
    static final int RESPONSE_BYTES_MAX = 64 << 20;

    private final Transport transport;
    private final Request request;
    private final Route route;
    private final boolean isFirst;
    private final long timeoutAt;

    private Connection connection;
    private boolean isAborted;
    private boolean wasSent;
    private volatile boolean isArriving;

    Attempt(Transport transport, Request request, Route route, boolean isFirst, long timeoutAt) {
        this.transport = transport;
        this.request = request;
        this.route = route;
        this.isFirst = isFirst;
        this.timeoutAt = timeoutAt;
    }

    Route route() {
        return route;
    }

    long timeoutAt() {
        return timeoutAt;
    }

    /** Returns whether it is reading the body of a node's response. */
    boolean isArriving() {
        return isArriving;
    }

    /** Ends the attempt without blocking, and returns whether its request may have been sent. */
    synchronized boolean abort() {
        isAborted = true;
        if (connection != null) {
            connection.close();
        }
        return wasSent;
    }

    Outcome run() {
        try {
            return exchange(connect());
        } catch (IOException | RuntimeException e) {
            return Outcome.none(route, Objects.requireNonNullElse(e.getMessage(), e.toString()), abort(), e);
        }
    }

    /** Only the first attempt reuses a connection. Behind a load balancer, only a new one can lead to another node. */
    private Connection connect() throws IOException {
        Connection idle = isFirst ? route.take() : null;
        Connection used = idle == null ? new Connection() : idle;
        synchronized (this) {
            connection = used;
            throwIfAborted();
        }
        if (idle == null) {
            route.open(used, !isFirst, timeoutAt);
        }
        return used;
    }

    private Outcome exchange(Connection used) throws IOException {
        Map<String, String> headers = headers();
        synchronized (this) {
            throwIfAborted();
            wasSent = true;
        }
        long sentAt = Clock.now();
        ClassicHttpResponse head = used.exchange(
                request.method, route.endpoint().path() + request.target(), headers, request.currentBody());
        Response opened = new Response(head, new byte[0], sentAt, route, used);
        String cluster = opened.clusterId();
        transport.replaced().learn(cluster, opened.header("Cluster-Replaces"));
        Response response = opened;
        if (cluster.isEmpty() ? head.getCode() >= 400 : !(request.isStream && head.getCode() == 200)) {
            isArriving = !cluster.isEmpty();
            response = new Response(head, readBody(head), sentAt, route, null);
        }
        Outcome outcome = Outcome.of(response);
        // The one response of a replaced cluster that counts says that it has not executed the request.
        boolean isRejection = !outcome.mayBeApplied()
                && "cluster-replaced"
                        .equals(outcome.failure().problem().get("cause").text());
        if (transport.replaced().contains(cluster) && !isRejection) {
            outcome = Outcome.none(
                    route, "the response is from the cluster " + cluster + ", which has been replaced", true, null);
        }
        return keepOrClose(used, response, outcome);
    }

    private synchronized Outcome keepOrClose(Connection used, Response response, Outcome outcome) {
        if (response.stream() == null && !outcome.mayRetry()) {
            connection = null;
            route.giveBack(used);
        } else if (outcome.failure() != null) {
            used.close();
        }
        return outcome;
    }

    private Map<String, String> headers() {
        Map<String, String> headers = new LinkedHashMap<>();
        headers.put("Host", route.endpoint().authority());
        headers.put("User-Agent", "holdfast-java");
        headers.putAll(request.headers);
        if (request.path.contains("%")) {
            headers.put("Holdfast-Path", request.path);
        }
        String replaced = transport.replaced().header();
        if (!replaced.isEmpty()) {
            headers.put("Replaced-Clusters", replaced);
        }
        String token = transport.tokenFor(route.endpoint());
        if (token != null) {
            headers.put("Authorization", "Bearer " + token);
        }
        return headers;
    }

    private static byte[] readBody(ClassicHttpResponse head) throws IOException {
        byte[] body = head.getEntity() == null
                ? new byte[0]
                : head.getEntity().getContent().readNBytes(RESPONSE_BYTES_MAX + 1);
        if (body.length > RESPONSE_BYTES_MAX) {
            throw new IOException("the response has more than " + RESPONSE_BYTES_MAX + " bytes");
        }
        return body;
    }

    private void throwIfAborted() throws IOException {
        if (isAborted) {
            throw new IOException("the attempt was cancelled");
        }
    }
}
