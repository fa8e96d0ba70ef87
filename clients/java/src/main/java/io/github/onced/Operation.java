package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** One run of a call: reserves the key, runs the work, and records its outcome. */
final class Operation<T> {
    /** Whether this thread runs the work of an operation, whose outcome would be unknown if an inner call failed. */
    static final ThreadLocal<Boolean> NESTED = ThreadLocal.withInitial(() -> false);
    private static final int MAX_QUESTIONS = 3; // of each kind
    private static final Duration RECORD_LIMIT = Duration.ofMinutes(5);

    private final Cluster cluster;
    private final Call.Options<T> options;
    private final boolean canRecover; // A retry can settle an unknown outcome.
    private long reservedAt; // the nanoTime at which the last reserve was sent
    private long token; // 0 while there is no reservation
    private Attempt attempt;

    /** The end of a report: an error, the response that another attempt has stored, or neither after a success. */
    private record Recorded(OncedException error, JsonNode other) { }

    Operation(Cluster cluster, Call.Options<T> options) {
        this.cluster = cluster;
        this.options = options;
        canRecover = options.lookup() != null || options.orderLookup() != null;
    }

    <E extends Exception> T run(Call.Work<? extends T, E> work) throws E {
        Reply reply = reserve();
        if (reply.status() == 200) {
            return options.results().decode(reply.json().get("response"));
        }
        token = reply.json().get("token").asLong();
        attempt = new Attempt(cluster, options, reply.json());
        try {
            attempt.start(reservedAt);
        } catch (RuntimeException e) {
            report("release", Json.object());
            throw OncedException.unavailable("nothing was started: " + e.getMessage(), e);
        }
        T result = perform(work);
        ObjectNode response = options.results().encode(result, options.declined());
        Recorded recorded = report("complete", Json.object().set("response", response));
        if (recorded.error() != null) {
            OncedException error = recorded.error();
            throw unknown(error.retry() == Retry.SAME_KEY || canRecover && !error.is("outcome_unknown"), error);
        }
        return recorded.other() == null
                ? options.results().asStored(result, response) : options.results().decode(recorded.other());
    }

    /** Answers questions until the reply is a reservation or a replay. */
    private Reply reserve() {
        Lookups<T> lookups = new Lookups<>(cluster, options);
        ObjectNode base = options.fields().deepCopy();
        if (options.lookup() != null) {
            String account = options.key().account();
            base.putObject("lookup").put("account", account).put("by_account", options.byAccount() || account == null);
        }
        ObjectNode fields = base;
        int aboutKey = 0;
        int aboutOrder = 0;
        while (aboutKey < MAX_QUESTIONS) {
            reservedAt = System.nanoTime();
            Reply reply = cluster.reserve(options.key(), fields, options.lease());
            if (reply.status() != 202) {
                return reply;
            }
            fields = base.deepCopy(); // An answer is never used twice.
            JsonNode question = reply.json().get("question");
            if (!question.path("order").asBoolean()) {
                aboutKey++;
                lookups.settleKey(question);
            } else if (++aboutOrder > MAX_QUESTIONS) {
                throw new OncedException("request_in_progress", Retry.SAME_KEY,
                        "the order has changed during each lookup, or the lookups took too long", null);
            } else {
                fields.withObject("/pays").set("answer", lookups.answerOrder(question));
            }
        }
        throw unknown(true, null);
    }

    private <E extends Exception> T perform(Call.Work<? extends T, E> work) throws E {
        long started = System.nanoTime();
        boolean outer = NESTED.get();
        NESTED.set(true);
        try {
            T result = work.run(attempt);
            Results.requireData(result == null ? null : result.getClass());
            if (attempt.isExpired()) {
                Onced.LOG.log(Level.WARNING, "the work of " + attempt.key() + " outlasted its timeout or its lease");
            }
            return result;
        } catch (Throwable e) {
            if (e instanceof NotExecutedException notExecuted && notExecuted.claim(started)) {
                report("release", Json.object());
                throw e;
            }
            report("complete", Json.object().put("outcome", "unknown").put("reason", e.getClass().getName()));
            if (e instanceof OncedException || e instanceof NotExecutedException) {
                throw unknown(canRecover, e); // An inner call's error says nothing about what happened before it.
            }
            throw e;
        } finally {
            NESTED.set(outer);
        }
    }

    /** Waits for a report, even in an interrupted thread. If that takes too long, it continues in the background. */
    private Recorded report(String action, ObjectNode body) {
        Recorded late = new Recorded(OncedException.unavailable("the outcome is not stored yet", null), null);
        return cluster.tasks.start(() -> {
            try {
                return deliver(action, body);
            } catch (InterruptedException e) {
                return late;
            } finally {
                attempt.end();
            }
        }).completeOnTimeout(late, cluster.timeout.toMillis(), TimeUnit.MILLISECONDS).join();
    }

    private Recorded deliver(String action, ObjectNode body) throws InterruptedException {
        Deadline deadline = Deadline.after(RECORD_LIMIT);
        for (long pause = 20; true; pause = Math.min(2 * pause, 2000)) {
            try {
                if (token == 0) { // The work has run, so this reserve needs no lookup, and no permission to pay.
                    ObjectNode fields = options.fields().put("observe_guards", options.orderLookup() != null);
                    Reply reply = cluster.reserve(options.key(), fields, options.lease());
                    if (reply.status() == 200) {
                        return new Recorded(null, reply.json().get("response"));
                    }
                    token = reply.json().path("token").asLong();
                }
                cluster.call(options.key(), action, body.put("token", token), cluster.timeout);
                return new Recorded(null, null);
            } catch (OncedException e) {
                Onced.LOG.log(Level.WARNING, "recording the outcome of " + options.key().name() + " failed: " + e);
                if (deadline.hasPassed() || !prepareRetry(e, body.has("response"))) {
                    return new Recorded(e, null);
                }
                Thread.sleep(pause);
            }
        }
    }

    /** Chooses the token for the next try of a report, and reports whether that try can succeed. */
    private boolean prepareRetry(OncedException error, boolean hasResult) {
        if (token != 0 && error.isLostReservation()) {
            token = 0;
            return hasResult;
        }
        if (error.is("outcome_unknown")) { // The outcome of another attempt is unknown, but that of this one is known.
            token = error.recordToken;
            return token != 0;
        }
        return !error.is("request_in_progress", "idempotency_conflict", "key_expired", "guard_already_done");
    }

    private static OncedException unknown(boolean canChange, Throwable cause) {
        return new OncedException("outcome_unknown", canChange ? Retry.SAME_KEY : Retry.STOP,
                "the operation may have happened, and does not run again until its outcome is known", cause);
    }
}
