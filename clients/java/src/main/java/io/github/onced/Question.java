package io.github.onced;

import java.time.Duration;

/**
 * The operation that a lookup is about.
 *
 * @param key the key of the call
 * @param account the account of the call, or null if it has none
 * @param timeout how long the lookup may take. Nothing interrupts it, but the cluster can ignore a late answer.
 */
public record Question(String key, String account, Duration timeout) { }
