package io.github.onced;

/** What to do after an {@link OncedException}. */
public enum Retry {
    /** Wait for {@link OncedException#retryAfter}, and repeat the call with the same key. */
    SAME_KEY,
    /** Do not repeat the operation, even with a new key, because it may have happened. */
    STOP,
    /** Correct the call or the settings, because the same call would fail again. */
    FIX
}
