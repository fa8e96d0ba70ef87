package io.github.onced;

/** What the lookup of an order has found. */
public enum OrderStatus {
    /** The order is paid. */
    PAID,
    /** The order has no payment. */
    UNPAID,
    /** The payment has failed for good, even if it first looked like a success. */
    FAILED,
    /** A payment has begun, and can still succeed. */
    PENDING
}
