package io.github.onced;

import java.time.Duration;

/** A point in time on the monotonic clock. */
record Deadline(long nanoTime) {
    static Deadline after(Duration duration) {
        return new Deadline(System.nanoTime() + duration.toNanos());
    }

    /** Returns the milliseconds that are left, or 0. */
    long millis() {
        return Math.max((nanoTime - System.nanoTime()) / 1_000_000, 0);
    }

    boolean hasPassed() {
        return millis() == 0;
    }
}
