package dev.holdfast;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** The subject of a claim: one lock or election, or a lock set. */
record Target(Map<LockName, LockMode> modes, boolean isSet) {
    static Target single(Namespace namespace, boolean isElection, String name, LockOptions options) {
        if (isElection && (options.mode != LockMode.EXCLUSIVE || !options.minHold.isZero())) {
            throw new IllegalArgumentException("an election has neither a mode nor a minimum hold");
        }
        return new Target(Map.of(new LockName(namespace, isElection, name), options.mode), false);
    }

    static Target set(Namespace namespace, Map<String, LockMode> locks, LockOptions options) {
        if (locks.isEmpty() || options.mode != LockMode.EXCLUSIVE || !options.minHold.isZero()) {
            throw new IllegalArgumentException(
                    "a lock set has at least one lock, a mode for each, and no minimum hold");
        }
        Map<LockName, LockMode> modes = new LinkedHashMap<>();
        new TreeMap<>(locks)
                .forEach((name, mode) -> modes.put(new LockName(namespace, false, name), Objects.requireNonNull(mode)));
        return new Target(modes, true);
    }

    LockName first() {
        return modes.keySet().iterator().next();
    }

    String path(String id) {
        return isSet ? first().namespace().path("lock-sets", id) : first().claimPath(id);
    }

    /** Returns the part of a request's body that depends on the kind. */
    Map<String, Object> fields() {
        if (!isSet) {
            return modes.get(first()).fields();
        }
        List<Object> locks = new ArrayList<>();
        modes.forEach((name, mode) -> {
            Map<String, Object> lock = mode.fields();
            lock.put("name", name.name());
            locks.add(lock);
        });
        return new LinkedHashMap<>(Map.of("locks", locks));
    }

    /** Returns the fencing tokens in the view of a held claim. */
    Map<LockName, Long> tokens(Json view) {
        Map<LockName, Long> tokens = new LinkedHashMap<>();
        for (Json lock : isSet ? view.get("locks").list() : List.of(view)) {
            LockName name = isSet
                    ? new LockName(first().namespace(), false, lock.get("name").text())
                    : first();
            tokens.put(name, lock.get("fencing_token").number());
        }
        if (!tokens.keySet().equals(modes.keySet()) || tokens.containsValue(0L)) {
            throw Failure.invalidResponse("the claim is not held as requested").toException();
        }
        return tokens;
    }

    @Override
    public String toString() {
        return isSet
                ? "the lock set " + modes.keySet().stream().map(LockName::name).toList()
                : first().toString();
    }
}
