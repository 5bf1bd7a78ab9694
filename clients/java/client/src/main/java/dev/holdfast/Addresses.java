package dev.holdfast;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The addresses of one host. A lookup cannot be cancelled, so only one runs at a time, and the last good result covers it. */
final class Addresses {
    /** The time for which a dial waits for a lookup if it has other addresses. */
    private static final long LOOKUP_WAIT_MAX = 100 * Clock.MILLISECOND;

    private final String host;
    private final Threads threads;
    private CompletableFuture<List<InetAddress>> lookup;
    private volatile List<InetAddress> lastGood = List.of();
    private InetAddress lastTried;

    Addresses(String host, Threads threads) {
        this.host = host;
        this.threads = threads;
    }

    /** Returns all addresses in the order in which to try them. After a failure, the last one that was tried comes last. */
    List<InetAddress> inTurn(boolean isAfterFailure, long until) throws UnknownHostException {
        Threads.await(lookUp(), lastGood.isEmpty() ? until : Math.min(until, Clock.now() + LOOKUP_WAIT_MAX));
        List<InetAddress> addresses = new ArrayList<>(lastGood);
        if (addresses.isEmpty()) {
            throw new UnknownHostException("the name " + host + " cannot be resolved");
        }
        synchronized (this) {
            int last = addresses.indexOf(lastTried);
            Collections.rotate(addresses, last < 0 ? 0 : -last - (isAfterFailure ? 1 : 0));
            lastTried = addresses.get(0);
        }
        return addresses;
    }

    synchronized void connected(InetAddress address) {
        lastTried = address;
    }

    private synchronized CompletableFuture<List<InetAddress>> lookUp() {
        if (lookup == null || lookup.isDone()) {
            lookup = CompletableFuture.supplyAsync(this::resolve, threads.workers());
        }
        return lookup;
    }

    private List<InetAddress> resolve() {
        try {
            // A name server may rotate them, which would undo the rotation here.
            lastGood = Arrays.stream(InetAddress.getAllByName(host))
                    .sorted(Comparator.comparing((InetAddress address) -> address.getAddress().length)
                            .thenComparing(InetAddress::getHostAddress))
                    .toList();
            return lastGood;
        } catch (UnknownHostException e) {
            return List.of();
        }
    }
}
