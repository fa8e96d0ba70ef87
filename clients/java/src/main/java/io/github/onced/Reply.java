package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.http.HttpResponse;
import java.util.Map;
import java.util.Set;

/** The result of one request. The status is 0 without a response, and the cluster is empty if none is named. */
record Reply(int status, JsonNode json, String cluster, int members, String detail, boolean hadNoEffect) {
    private static final Set<String> CODES = Set.of("idempotency_key_required", "idempotency_key_invalid",
            "invalid_request", "unauthenticated", "forbidden", "request_in_progress", "idempotency_conflict",
            "outcome_unknown", "key_expired", "stale_token", "already_completed", "response_not_kept",
            "guard_in_progress", "guard_outcome_unknown", "guard_already_done", "operation_pending",
            "payment_canceled", "response_too_large", "request_too_large", "rate_limited", "quota_exceeded");
    private static final Map<String, Retry> ADVICE = Map.of("same_key", Retry.SAME_KEY, "stop", Retry.STOP,
            "fix", Retry.FIX);

    static Reply of(HttpResponse<String> response) {
        int status = response.statusCode();
        JsonNode json = Json.parse(response.body());
        String detail = json.path("detail").asText("status " + status);
        if (status == 503 && json.has("cluster")) {
            JsonNode own = json.get("cluster");
            return new Reply(status, json, own.path("id").asText(), own.path("members").asInt(), detail, true);
        }
        int members = Json.parse(response.headers().firstValue("Onced-Members").orElse("0")).asInt();
        String cluster = response.headers().firstValue("Onced-Cluster").orElse("");
        return new Reply(status, json, cluster, members, detail, json.has("refused"));
    }

    static Reply failed(String detail, boolean hadNoEffect) {
        return new Reply(0, Json.object(), "", 0, detail, hadNoEffect);
    }

    /** Reports whether this is a node's success, and not, for example, the page of a proxy. */
    boolean accepts(String action) {
        if (json.path("code").asText().equals("key_not_found")) {
            return action.isEmpty();
        }
        if (!action.equals("reserve")) {
            return status == 200 && json.has(action.equals("renew") ? "lease_expires_at" : "key");
        }
        return status == 200 && json.path("replayed").asBoolean() && json.has("response")
                || status == 201 && json.path("token").asLong() > 0 && json.has("lease_expires_at")
                || status == 202 && json.at("/question/token").asLong() > 0;
    }

    /** Throws if this is a node's refusal. The other clients also report a code of a newer node as unavailable. */
    void throwRefusal() {
        String code = json.path("code").asText();
        Retry retry = ADVICE.get(json.path("retry").asText());
        if (status >= 400 && status < 500 && retry != null) {
            throw CODES.contains(code) ? new OncedException(code, retry, detail, null, json)
                    : OncedException.unavailable(code + ": " + detail, null);
        }
    }
}
