package dev.holdfast;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/** The end of a lock or a session, and the callbacks that wait for it. The monitor of {@link Locks} guards it. */
final class Loss {
    private final Threads threads;
    private final List<Consumer<LossReason>> callbacks = new ArrayList<>();
    private LossReason reason;

    Loss(Threads threads) {
        this.threads = threads;
    }

    /** Returns null until it has occurred. */
    LossReason reason() {
        return reason;
    }

    /** The first reason stays. Returns whether this is the first. */
    boolean occur(LossReason first) {
        if (reason != null) {
            return false;
        }
        reason = first;
        callbacks.forEach(this::listen);
        callbacks.clear();
        return true;
    }

    void listen(Consumer<LossReason> callback) {
        LossReason known = reason;
        if (known == null) {
            callbacks.add(callback);
        } else if (known != LossReason.RELEASED) {
            threads.callBack(() -> callback.accept(known));
        }
    }
}
