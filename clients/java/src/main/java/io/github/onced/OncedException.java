package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;

/** An error of onced. Follow {@link #retry}, whatever the code is. */
public final class OncedException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** The token of the record that has caused a refusal, or 0. */
    final long recordToken;
    private final String code;
    private final Retry retry;
    private final Duration retryAfter;

    /** Creates an error, for example for a test. The cause can be null. */
    public OncedException(String code, Retry retry, String detail, Throwable cause) {
        this(code, retry, detail, cause, Json.object());
    }

    OncedException(String code, Retry retry, String detail, Throwable cause, JsonNode problem) {
        super(code + ": " + detail, cause);
        this.code = code;
        this.retry = retry;
        retryAfter = Duration.ofSeconds(problem.path("retry_after").asLong(retry == Retry.SAME_KEY ? 1 : 0));
        recordToken = problem.at("/record/token").asLong();
    }

    /** Returns the code, such as {@code request_in_progress}. */
    public String code() {
        return code;
    }

    /** Returns what to do next. */
    public Retry retry() {
        return retry;
    }

    /** Returns how long to wait before a retry with the same key. It is never null. */
    public Duration retryAfter() {
        return retryAfter;
    }

    static OncedException unavailable(String detail, Throwable cause) {
        return new OncedException("unavailable", Retry.SAME_KEY, detail, cause);
    }

    boolean is(String... codes) {
        return List.of(codes).contains(code);
    }

    boolean isLostReservation() {
        return is("stale_token", "already_completed", "outcome_unknown");
    }
}
