package io.github.onced;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Predicate;

/**
 * The options of one operation. It is not thread-safe. An invalid option is an {@link IllegalArgumentException}.
 *
 * @param <T> the type of the result
 */
public final class Call<T> {
    private final Cluster cluster;
    private final String key;
    private final Results<T> results;
    private final ObjectNode fields = Json.object().put("fingerprint", Fingerprint.of(null));
    private String account;
    private String scope = "";
    private Duration timeout;
    private Duration lease = Duration.ofSeconds(30);
    private Lookup<Optional<T>> lookup;
    private boolean byAccount;
    private Lookup<OrderStatus> orderLookup;
    private Predicate<? super T> declined = result -> false;

    /** The work of an operation. It must have ended when it returns. */
    @FunctionalInterface
    public interface Work<T, E extends Exception> {
        /** Returns the result. It must throw if the outcome is unclear, as after a provider's 5xx. */
        T run(Attempt attempt) throws E;
    }

    /** Asks the provider what has happened. It runs in the caller's thread, and must not read from a cache. */
    @FunctionalInterface
    public interface Lookup<A> {
        /** Returns the answer, or throws if it cannot tell. The exception is logged, and settles nothing. */
        A find(Question question) throws Exception;
    }

    /** A copy of the options for one run. The fields are those that all of its reserves have. */
    record Options<T>(Key key, ObjectNode fields, Duration timeout, Duration lease,
            Lookup<Optional<T>> lookup, boolean byAccount, Lookup<OrderStatus> orderLookup,
            Results<T> results, Predicate<? super T> declined) { }

    Call(Cluster cluster, String key, Results<T> results) {
        this.cluster = cluster;
        this.key = key;
        this.results = results;
    }

    /** Sets the content, which is compared as JSON. The same key with other content is a conflict. */
    public Call<T> request(Object request) {
        String fingerprint = Fingerprint.of(request);
        // Each reserve puts a new random string before the tag.
        fields.put("fingerprint", fingerprint).put("owner", Tags.of(request, fingerprint));
        return this;
    }

    /** Separates the keys of this account from those of all others. The account cannot be null or blank. */
    public Call<T> account(String account) {
        Checks.require(account != null && !account.isBlank(), "the account is missing, so accounts would share keys");
        this.account = Checks.unicode("the account", account);
        return this;
    }

    /** Separates the keys of this kind of operation from those of other kinds. */
    public Call<T> scope(String scope) {
        this.scope = Objects.requireNonNull(scope, "scope");
        return this;
    }

    /** Promises that the work has no effect after this time. Nothing interrupts it: see {@link Attempt#remaining}. */
    public Call<T> timeout(Duration timeout) {
        fields.put("timeout", Checks.duration("timeout", timeout, Duration.ofMillis(1), Duration.ofDays(1)));
        this.timeout = timeout;
        return this;
    }

    /** Sets how soon the cluster notices a crash. The client renews the lease. The default is 30 seconds. */
    public Call<T> lease(Duration lease) {
        fields.put("lease", Checks.duration("lease", lease, Duration.ofMillis(100), Duration.ofDays(1)));
        this.lease = lease;
        return this;
    }

    /** Sets how long the result is kept. The default is 24 hours. See {@link #tombstone} for later calls. */
    public Call<T> retention(Duration retention) {
        fields.put("retention", Checks.duration("retention", retention, Duration.ofSeconds(1), Duration.ofDays(400)));
        return this;
    }

    /**
     * Sets how long after the retention the key fails with {@code key_expired} instead of running again. With the
     * default of zero and a retention of at least 24 hours, the same request fails until it is 30 days old.
     */
    public Call<T> tombstone(Duration tombstone) {
        fields.put("tombstone", Checks.duration("tombstone", tombstone, Duration.ZERO, Duration.ofDays(400)));
        return this;
    }

    /**
     * Settles an unknown outcome, and requires {@link #timeout}. The lookup returns the result, or an empty optional
     * if the work has not happened. An ambiguous result, such as {@code false} or an empty list, settles nothing.
     */
    public Call<T> lookup(Lookup<Optional<T>> lookup) {
        Checks.require(!results.type().hasRawClass(Void.class), "a lookup cannot find a Void; return an ID instead");
        this.lookup = Objects.requireNonNull(lookup, "lookup");
        byAccount = false;
        return this;
    }

    /** Sets a {@link #lookup} that never finds the work of another account, so it also counts after a restore. */
    public Call<T> lookupByAccount(Lookup<Optional<T>> lookup) {
        lookup(lookup);
        byAccount = true;
        return this;
    }

    /** Pays an order once, whatever its keys are. The lookup runs before each attempt. Requires {@link #timeout}. */
    public Call<T> pays(Order order, Lookup<OrderStatus> lookup) {
        orderLookup = Objects.requireNonNull(lookup, "lookup");
        fields.set("pays", order.toJson());
        return this;
    }

    /**
     * Recognizes a result without an effect. Its key replays it, but another key can pay the order. If the predicate
     * throws, the result counts as a payment.
     */
    public Call<T> declined(Predicate<? super T> declined) {
        this.declined = Objects.requireNonNull(declined, "declined");
        return this;
    }

    /**
     * Returns the key's stored result, or runs the work in this thread and stores its result.
     *
     * @throws E if the work throws it. Anything but a {@link NotExecutedException} makes the outcome unknown.
     * @throws OncedException if the work cannot start, or its result cannot be stored or replayed
     */
    public <E extends Exception> T run(Work<? extends T, E> work) throws E {
        Objects.requireNonNull(work, "work");
        Checks.require(timeout != null || lookup == null && orderLookup == null,
                "lookup and pays require timeout, the longest time that the work can take");
        var options = new Options<T>(new Key(key, scope, account), fields.deepCopy(), timeout, lease,
                lookup, byAccount, orderLookup, results, declined);
        try {
            cluster.tasks.begin();
            return new Operation<>(cluster, options).run(work);
        } finally {
            cluster.tasks.end();
        }
    }
}
