package dev.holdfast.driver;

import com.fasterxml.jackson.databind.JsonNode;
import dev.holdfast.Holdfast;
import dev.holdfast.LockHandle;
import dev.holdfast.LockMode;
import dev.holdfast.LockOptions;
import dev.holdfast.LockedWork;
import dev.holdfast.Session;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The claim fields of a command. */
record ClaimFields(Holdfast holdfast, String lock, List<String> also, LockMode mode, LockOptions options) {
    static ClaimFields of(Holdfast holdfast, JsonNode command, Session session) {
        LockOptions options = LockOptions.defaults().minHold(Driver.millis(command, "min_hold_ms"));
        if (session != null) {
            options = options.session(session);
        } else if (command.path("ttl_ms").asLong() > 0) {
            options = options.ttl(Driver.millis(command, "ttl_ms"));
        }
        if (!command.path("forever").asBoolean()) {
            options = options.maxWait(Driver.millis(command, "wait_ms"));
        }
        if (command.path("max_hold_ms").asLong() > 0) {
            options = options.maxHold(Driver.millis(command, "max_hold_ms"));
        }
        List<String> also = new ArrayList<>();
        command.path("also").forEach(name -> also.add(name.asText()));
        LockMode mode = command.path("shared").asBoolean() ? LockMode.SHARED : LockMode.EXCLUSIVE;
        return new ClaimFields(holdfast, command.path("lock").asText(), also, mode, options);
    }

    ClaimFields on(String other) {
        return new ClaimFields(holdfast, other, also, mode, options);
    }

    LockHandle acquire() throws InterruptedException {
        return also.isEmpty() ? holdfast.lock(lock, options.mode(mode)) : holdfast.lockSet(modes(), options);
    }

    void inBlock(LockedWork<RuntimeException> work) throws InterruptedException {
        if (also.isEmpty()) {
            holdfast.withLock(lock, options.mode(mode), work);
            return;
        }
        try (LockHandle set = holdfast.lockSet(modes(), options.scoped())) {
            work.run(set);
        }
    }

    private Map<String, LockMode> modes() {
        return Stream.concat(Stream.of(lock), also.stream()).collect(Collectors.toMap(name -> name, name -> mode));
    }
}
