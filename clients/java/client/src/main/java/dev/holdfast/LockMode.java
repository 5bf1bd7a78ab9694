package dev.holdfast;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The way in which a lock is held. */
public final class LockMode {
    /** Excludes every other holder. This is the default. */
    public static final LockMode EXCLUSIVE = new LockMode("exclusive", 0, 0);
    /** Admits other shared holders, and excludes exclusive ones. */
    public static final LockMode SHARED = new LockMode("shared", 0, 0);

    private final String name;
    private final int permits;
    private final int size;

    private LockMode(String name, int permits, int size) {
        this.name = name;
        this.permits = permits;
        this.size = size;
    }

    /** Takes some permits of a semaphore. All its holders must give the same size. */
    public static LockMode permits(int permits, int size) {
        if (permits < 1 || permits > size) {
            throw new IllegalArgumentException("cannot take " + permits + " of " + size + " permits");
        }
        return new LockMode("permits", permits, size);
    }

    /** Returns whether this cannot be granted while all of the others are held. */
    boolean conflictsWith(List<LockMode> others) {
        if (others.isEmpty()) {
            return false;
        }
        long taken = others.stream().mapToLong(other -> other.permits).sum();
        return this == EXCLUSIVE
                || others.stream().anyMatch(other -> !other.name.equals(name))
                || taken + permits > size;
    }

    Map<String, Object> fields() {
        Map<String, Object> fields = new LinkedHashMap<>();
        if (this != EXCLUSIVE) {
            fields.put("mode", name);
        }
        if (permits > 0) {
            fields.put("permits", permits);
            fields.put("of", size);
        }
        return fields;
    }

    @Override
    public String toString() {
        return permits > 0 ? permits + " of " + size + " permits" : name;
    }
}
