package dev.holdfast;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.OptionalLong;
import org.junit.jupiter.api.Test;

/** A suspend of the machine counts as time, and a change of the date does not. */
class ClockTest {
    private static final long HOUR = 3_600 * Clock.SECOND;

    private long monotonic = 77 * Clock.SECOND;
    private long wall = 1_700_000_000L * Clock.SECOND;
    private long uptime = 90 * Clock.SECOND;

    private Clock clock(boolean hasUptime) {
        return new Clock(
                () -> monotonic,
                () -> wall / Clock.MILLISECOND,
                () -> hasUptime ? OptionalLong.of(uptime) : OptionalLong.empty());
    }

    private void pass(long time) {
        monotonic += time;
        suspend(time);
    }

    private void suspend(long time) {
        wall += time;
        uptime += time;
    }

    @Test
    void aSuspendCountsOnce() {
        Clock clock = clock(true);
        pass(Clock.SECOND);
        assertEquals(Clock.SECOND, clock.read());
        suspend(HOUR);
        long resumed = clock.read();
        assertEquals(HOUR + Clock.SECOND + 10 * Clock.MILLISECOND, resumed, "the uptime's step is added, to be safe");
        wall += HOUR;
        assertEquals(resumed, clock.read());
    }

    @Test
    void aChangeOfTheDateDoesNotCount() {
        Clock clock = clock(true);
        wall += HOUR;
        assertEquals(0, clock.read());
        wall -= 3 * HOUR;
        assertEquals(0, clock.read());
    }

    @Test
    void withoutAnUptimeOnlyAJumpForwardCounts() {
        Clock clock = clock(false);
        wall -= HOUR;
        assertEquals(0, clock.read());
        suspend(HOUR);
        assertEquals(HOUR, clock.read());
    }
}
