package dev.holdfast;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.OptionalLong;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;
import java.util.function.Supplier;

/**
 * A clock in nanoseconds that also counts a suspend of the machine (C5).
 *
 * <p>{@code System.nanoTime} stops during a suspend, but the wall clock does not. So when those two have moved against
 * each other, the uptime shows whether that was a suspend or a change of the date. It is too slow to read every time.
 */
final class Clock {
    static final long MILLISECOND = 1_000_000;
    static final long SECOND = 1_000 * MILLISECOND;
    /** A time that never comes. A few durations can be added to it without an overflow. */
    static final long NEVER = Long.MAX_VALUE / 4;

    /** More than the steps of the wall clock. */
    private static final long SHIFT_MIN = 3 * MILLISECOND;

    private static final long UPTIME_STEP = 10 * MILLISECOND;
    private static final int READINGS_MAX = 5;
    private static final Clock SYSTEM = new Clock(System::nanoTime, System::currentTimeMillis, Clock::readUptime);

    private final LongSupplier monotonic;
    private final LongSupplier wallMillis;
    private final Supplier<OptionalLong> uptime;
    private final Reading first;
    private volatile Correction correction;

    /** The monotonic time, and how far the two other clocks are ahead of it. */
    private record Reading(long monotonic, long wallLead, OptionalLong uptimeLead) {}

    private record Correction(long wallLead, long suspended) {}

    Clock(LongSupplier monotonic, LongSupplier wallMillis, Supplier<OptionalLong> uptime) {
        this.monotonic = monotonic;
        this.wallMillis = wallMillis;
        this.uptime = uptime;
        first = readAll();
        correction = new Correction(first.wallLead(), 0);
    }

    static long now() {
        return SYSTEM.read();
    }

    /** Converts a duration, of which one that is too long becomes {@link #NEVER}. */
    static long nanos(Duration duration) {
        return Math.min(TimeUnit.NANOSECONDS.convert(duration), NEVER);
    }

    /** Rounds up, because zero often has another meaning. */
    static long millis(long nanos) {
        return (nanos + MILLISECOND - 1) / MILLISECOND;
    }

    long read() {
        Correction current = correction;
        long time = monotonic.getAsLong();
        if (Math.abs(wallMillis.getAsLong() * MILLISECOND - time - current.wallLead()) > SHIFT_MIN) {
            current = correct();
            time = monotonic.getAsLong();
        }
        return time - first.monotonic() + current.suspended();
    }

    private synchronized Correction correct() {
        Reading reading = readAll();
        long suspended = correction.suspended();
        if (reading.uptimeLead().isPresent() && first.uptimeLead().isPresent()) {
            long total = reading.uptimeLead().getAsLong() - first.uptimeLead().getAsLong();
            if (total > suspended + 2 * UPTIME_STEP) {
                suspended = total + UPTIME_STEP;
            }
        } else if (reading.wallLead() - correction.wallLead() > SHIFT_MIN) {
            suspended += reading.wallLead() - correction.wallLead();
        }
        correction = new Correction(reading.wallLead(), suspended);
        return correction;
    }

    /** Repeats a reading during which the thread was paused, because the pause would look like a suspend. */
    private Reading readAll() {
        for (int count = 1; ; count++) {
            long before = monotonic.getAsLong();
            long wall = wallMillis.getAsLong() * MILLISECOND;
            OptionalLong up = uptime.get();
            if (monotonic.getAsLong() - before < MILLISECOND || count == READINGS_MAX) {
                return new Reading(
                        before, wall - before, up.isPresent() ? OptionalLong.of(up.getAsLong() - before) : up);
            }
        }
    }

    private static OptionalLong readUptime() {
        try {
            String text = TextFiles.read(Path.of("/proc/uptime"));
            return OptionalLong.of((long) (Double.parseDouble(text.split(" ", 2)[0]) * SECOND));
        } catch (IOException | NumberFormatException notLinux) {
            return OptionalLong.empty();
        }
    }
}
