package io.github.onced;

import java.time.Duration;

/** The operation that a lookup is about. */
public final class Question {
    private final Key key;
    private final Duration timeout;

    Question(Key key, Duration timeout) {
        this.key = key;
        this.timeout = timeout;
    }

    /** Returns the key of the call. */
    public String key() {
        return key.name();
    }

    /** Returns the account of the call, or null if it has none. */
    public String account() {
        return key.account();
    }

    /** Returns how long the lookup may take. Nothing interrupts it, but the cluster can ignore a late answer. */
    public Duration timeout() {
        return timeout;
    }
}
