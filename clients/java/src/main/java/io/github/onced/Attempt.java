package io.github.onced;

import java.time.Duration;

/** One run of the work. It is thread-safe. */
public final class Attempt {
    private final String key;
    private final Lease lease;
    private final Deadline deadline; // null without a timeout

    Attempt(String key, Lease lease, Duration timeout) {
        this.key = key;
        this.lease = lease;
        deadline = timeout == null ? null : Deadline.after(timeout);
    }

    /** Returns the key. Send it to the provider, so that a lookup can find the operation. */
    public String key() {
        return key;
    }

    /** Reports whether the timeout has passed or the reservation is lost. The work must then start nothing more. */
    public boolean isExpired() {
        return lease.isLost() || deadline != null && deadline.hasPassed();
    }

    /**
     * Returns the rest of the timeout, or a day if there is none. Use it to limit each call that the work makes.
     * It is at least a millisecond, because zero means "no limit" to many libraries.
     */
    public Duration remaining() {
        long millis = deadline == null ? Duration.ofDays(1).toMillis() : deadline.millis();
        return Duration.ofMillis(lease.isLost() ? 1 : Math.max(millis, 1));
    }
}
