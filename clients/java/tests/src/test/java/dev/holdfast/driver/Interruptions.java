package dev.holdfast.driver;

import java.time.Duration;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Interrupts calls at chosen moments. */
final class Interruptions {
    private static final int LOCKS = 10;

    private Interruptions() {}

    /** Runs a call in a thread that is interrupted after a time. Returns its result, unless it has ended with that. */
    static <T> Optional<T> after(Duration delay, Callable<T> call) throws Exception {
        FutureTask<T> task = new FutureTask<>(call);
        Thread thread = new Thread(task);
        thread.start();
        try {
            try {
                return Optional.of(task.get(delay.toNanos(), TimeUnit.NANOSECONDS));
            } catch (TimeoutException e) {
                thread.interrupt();
                return Optional.of(task.get());
            }
        } catch (ExecutionException e) {
            if (e.getCause() instanceof InterruptedException) {
                return Optional.empty();
            }
            throw (Exception) e.getCause();
        }
    }

    /** Runs short blocks, interrupts each at a seeded moment, and returns how many did not end normally. */
    static int run(ClaimFields claim, int rounds, long seed) throws Exception {
        long usual = Long.MAX_VALUE;
        for (int round = 0; round < 3; round++) {
            long startedAt = System.nanoTime();
            block(claim, round);
            usual = Math.min(usual, System.nanoTime() - startedAt);
        }
        Random random = new Random(seed);
        int interrupted = 0;
        for (int round = 0; round < rounds; round++) {
            int number = round;
            if (after(Duration.ofNanos((long) (1.3 * random.nextDouble() * usual)), () -> block(claim, number))
                    .isEmpty()) {
                interrupted++;
            }
        }
        return interrupted;
    }

    private static int block(ClaimFields claim, int round) throws InterruptedException {
        claim.on(claim.lock() + "/" + round % LOCKS).inBlock(lock -> Thread.sleep(2));
        return round;
    }
}
