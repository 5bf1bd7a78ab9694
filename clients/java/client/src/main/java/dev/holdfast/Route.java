package dev.holdfast;

import java.io.IOException;
import java.net.InetAddress;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Iterator;
import java.util.concurrent.Future;

/** One way to an endpoint, directly or through the proxy, with its idle connections. */
final class Route {
    private static final int IDLE_MAX = 64;
    private static final long IDLE_TIME = 30 * Clock.SECOND;

    private final Endpoint endpoint;
    private final HttpProxy proxy;
    private final Tls tls;
    private final Threads threads;
    private final Addresses addresses;
    /** The most recently used comes first, so that the surplus expires. */
    private final Deque<Idle> idle = new ArrayDeque<>();

    private boolean isClosed;

    private record Idle(Connection connection, Future<?> expiry) {}

    Route(Endpoint endpoint, HttpProxy proxy, Tls tls, Threads threads) {
        this.endpoint = endpoint;
        this.proxy = proxy;
        this.tls = tls;
        this.threads = threads;
        addresses = new Addresses(firstHop().host(), threads);
    }

    Endpoint endpoint() {
        return endpoint;
    }

    boolean isProxied() {
        return proxy != null;
    }

    private Endpoint firstHop() {
        return proxy == null ? endpoint : proxy.address();
    }

    void open(Connection connection, boolean isAfterFailure, long until) throws IOException {
        Iterator<InetAddress> candidates =
                addresses.inTurn(isAfterFailure, until).iterator();
        while (true) {
            InetAddress address = candidates.next();
            try {
                connection.dial(address, firstHop().port());
                addresses.connected(address);
                break;
            } catch (IOException e) {
                if (!candidates.hasNext()) {
                    throw e;
                }
            }
        }
        if (proxy != null) {
            connection.tunnel(proxy, endpoint);
        }
        if (endpoint.isSecure()) {
            connection.secure(tls, endpoint);
        }
    }

    /** Returns an idle connection, or null. */
    synchronized Connection take() {
        Idle first = idle.pollFirst();
        if (first == null) {
            return null;
        }
        first.expiry().cancel(false);
        return first.connection();
    }

    synchronized void giveBack(Connection connection) {
        if (isClosed || idle.size() == IDLE_MAX || !connection.isReusable()) {
            connection.close();
        } else {
            idle.addFirst(new Idle(connection, threads.at(Clock.now() + IDLE_TIME, () -> expire(connection))));
        }
    }

    private synchronized void expire(Connection connection) {
        if (idle.removeIf(entry -> entry.connection() == connection)) {
            connection.close();
        }
    }

    /** They may all lead to the node that has just failed. */
    synchronized void dropIdle() {
        for (Connection connection = take(); connection != null; connection = take()) {
            connection.close();
        }
    }

    synchronized void close() {
        isClosed = true;
        dropIdle();
    }
}
