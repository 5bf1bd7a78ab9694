package dev.holdfast;

import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Orders the threads that share a session, and finds the waits that depend on their own caller (C13, C14). The monitor of
 * {@link Locks} guards it.
 *
 * <p>Only a block is certain to belong to the thread that has acquired it, because a handle may have been passed on. So only
 * blocks make a wait fail. A handle's thread is a hint, which can change the order of a queue and cause a warning.
 */
final class Contention {
    /** The most claims that the field {@code holding} can name. */
    private static final int HOLDING_MAX = 64;

    /** The claims on each lock, the oldest first. */
    private final Map<LockName, Set<Claim>> byLock = new HashMap<>();

    private final Map<Thread, Set<Claim>> byCaller = new HashMap<>();
    /** The latest claim of each thread. It can wait for no other. */
    private final Map<Thread, Claim> latest = new HashMap<>();

    void add(Claim claim) {
        claim.modes
                .keySet()
                .forEach(name -> byLock.computeIfAbsent(name, key -> new LinkedHashSet<>())
                        .add(claim));
        byCaller.computeIfAbsent(claim.caller, key -> new LinkedHashSet<>()).add(claim);
        latest.put(claim.caller, claim);
    }

    void remove(Claim claim) {
        claim.modes.keySet().forEach(name -> removeFrom(byLock, name, claim));
        removeFrom(byCaller, claim.caller, claim);
        latest.remove(claim.caller, claim);
        wakeAfter(claim);
    }

    private static <K> void removeFrom(Map<K, Set<Claim>> index, K key, Claim claim) {
        Set<Claim> claims = index.get(key);
        if (claims != null && claims.remove(claim) && claims.isEmpty()) {
            index.remove(key);
        }
    }

    private Set<Claim> on(LockName name) {
        return byLock.getOrDefault(name, Set.of());
    }

    /** Wakes the front of the session's queues after a change of a claim. All others look for themselves every second. */
    void wakeAfter(Claim changed) {
        if (changed.ownsLease) {
            return;
        }
        for (LockName name : changed.modes.keySet()) {
            on(name).stream()
                    .filter(other -> other.lease == changed.lease && other.isWaiting())
                    .takeWhile(other -> !isBehind(other, true))
                    .forEach(Claim::offerTurn);
        }
    }

    /** Returns whether an earlier wait of the session must go first. */
    boolean isBehind(Claim claim, boolean isPatient) {
        for (LockName name : claim.modes.keySet()) {
            for (Claim earlier : on(name)) {
                if (earlier == claim) {
                    break;
                }
                if (earlier.lease == claim.lease
                        && earlier.isWaiting()
                        && earlier.canWait
                        && competes(claim, earlier, name, isPatient)) {
                    // Queueing behind a wait for the caller itself would be a deadlock that the server never sees.
                    if (!leadsTo(claim, awaited(earlier), false)) {
                        return true;
                    }
                    break;
                }
            }
        }
        return false;
    }

    private static boolean competes(Claim claim, Claim earlier, LockName name, boolean isPatient) {
        LockMode mode = claim.modes.get(name);
        LockMode earlierMode = earlier.modes.get(name);
        if (isPatient || !earlier.cycle.isEmpty()) {
            return mode != LockMode.SHARED || earlierMode != LockMode.SHARED;
        }
        // A semaphore may have enough permits for both, which only the server knows.
        return mode.conflictsWith(List.of(earlierMode));
    }

    /** Returns a block of the caller that is certain to outlast the wait, and to keep it from succeeding. */
    Optional<Claim> enclosingConflict(Claim claim) {
        for (LockName name : claim.modes.keySet()) {
            List<Claim> blocks = on(name).stream()
                    .filter(other -> other.caller == claim.caller && other.isBlock && other.isGranted())
                    .toList();
            List<Claim> outer =
                    blocks.stream().filter(block -> block.checkTime() == null).toList();
            if (claim.modes
                    .get(name)
                    .conflictsWith(
                            outer.stream().map(other -> other.modes.get(name)).toList())) {
                return Optional.of(outer.get(0));
            }
        }
        return Optional.empty();
    }

    /** Returns a handle that the caller has acquired, and that is in the way of its wait. */
    Optional<Claim> suspectedConflict(Claim claim) {
        return awaited(claim).stream()
                .flatMap(name -> on(name).stream().filter(other -> !isCompatible(claim, other, name)))
                .filter(other -> other.caller == claim.caller && other.isHeld() && !other.isBlock)
                .findFirst();
    }

    private static boolean isCompatible(Claim claim, Claim other, LockName name) {
        return claim.modes.containsKey(name) && !claim.modes.get(name).conflictsWith(List.of(other.modes.get(name)));
    }

    /** Records the server's {@code would-deadlock}, and returns whether its cycle depends on the caller. */
    boolean isCallersCycle(Claim claim, Json problem) {
        List<Json> stuck = problem.get("stuck").list();
        claim.cycle = stuck.stream()
                .map(wait -> LockName.of(wait.get("namespace").text(), wait.get("waits_for")))
                .collect(Collectors.toSet());
        if (stuck.size() > 1) {
            return leadsTo(claim, awaited(claim), true);
        }
        // The session itself is in the way. The caller's own share of the lock is not, or the wait would not have
        // begun.
        Set<LockName> next = new HashSet<>();
        for (LockName name : awaited(claim)) {
            on(name).stream()
                    .filter(holder -> holder.isHeld() && holder.isBlock && holder.caller != claim.caller)
                    .forEach(holder -> next.addAll(awaitedBy(holder.caller)));
        }
        return leadsTo(claim, next, true);
    }

    private static Set<LockName> awaited(Claim waiter) {
        Set<LockName> names = new HashSet<>(waiter.modes.keySet());
        names.addAll(waiter.cycle);
        return names;
    }

    private Set<LockName> awaitedBy(Thread thread) {
        Claim claim = latest.get(thread);
        return claim != null && claim.isWaiting() ? awaited(claim) : Set.of();
    }

    /**
     * Returns whether some locks depend on one that the caller of a claim holds, directly or through holders that wait. Unless
     * that must be certain, handles count, and so do the other waits for those locks.
     */
    private boolean leadsTo(Claim claim, Set<LockName> names, boolean mustBeCertain) {
        if (byCaller.getOrDefault(claim.caller, Set.of()).stream().noneMatch(Claim::isHeld)) {
            return false;
        }
        Set<LockName> seen = new HashSet<>(names);
        Deque<LockName> open = new ArrayDeque<>(names);
        while (!open.isEmpty()) {
            for (Claim other : on(open.remove())) {
                Set<LockName> next = Set.of();
                if (other.isHeld() && (other.isBlock || !mustBeCertain)) {
                    if (other.caller == claim.caller) {
                        return true;
                    }
                    next = awaitedBy(other.caller);
                } else if (other.isWaiting() && !mustBeCertain) {
                    next = awaited(other);
                }
                next.stream().filter(seen::add).forEach(open::add);
            }
        }
        return false;
    }

    /**
     * Returns the field {@code holding} of a wait. It names the claims in its way: the server then does not queue the wait, so
     * that their holders can pass it. It also names those of the caller, and for a probe those of the threads that wait behind
     * it or for a named claim.
     */
    List<String> holding(Claim claim, boolean isProbe) {
        Set<Claim> named = new LinkedHashSet<>();
        claim.modes.keySet().forEach(name -> named.addAll(heldIn(claim.lease, on(name))));
        named.addAll(heldIn(claim.lease, byCaller.getOrDefault(claim.caller, Set.of())));
        Set<LockName> seen = new HashSet<>(claim.modes.keySet());
        Deque<LockName> open = new ArrayDeque<>(seen);
        while (isProbe && !open.isEmpty()) {
            for (Claim waiter : on(open.remove())) {
                if (waiter.lease == claim.lease && waiter.isWaiting() && waiter.canWait) {
                    List<Claim> held = heldIn(claim.lease, byCaller.get(waiter.caller));
                    named.addAll(held);
                    Stream.concat(Stream.of(waiter), held.stream())
                            .flatMap(dependent -> dependent.modes.keySet().stream())
                            .filter(seen::add)
                            .forEach(open::add);
                }
            }
        }
        return named.stream().limit(HOLDING_MAX).map(held -> held.id).toList();
    }

    /** Returns an earlier lock of the session that a wait does not name, although its holder may depend on that wait. */
    Optional<Claim> unnamed(Claim claim) {
        return claim.lease.claims.stream()
                .takeWhile(other -> other != claim)
                .filter(other -> other.isHeld() && other.caller != claim.caller)
                .filter(other -> Collections.disjoint(other.modes.keySet(), claim.modes.keySet()))
                .findFirst();
    }

    private static List<Claim> heldIn(Lease lease, Set<Claim> claims) {
        return claims.stream()
                .filter(claim -> claim.lease == lease && claim.isHeld())
                .toList();
    }
}
