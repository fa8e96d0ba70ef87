package io.github.onced;

import static com.fasterxml.jackson.annotation.JsonProperty.Access.WRITE_ONLY;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonAutoDetect;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonUnwrapped;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.annotation.JsonSerialize;
import com.fasterxml.jackson.databind.util.StdConverter;
import java.io.IOException;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/** Tests requests with values that are missing in their JSON. */
class HiddenValuesTest extends ProxiedTest {
    /** Version 1.1.0 computes this for a Payout of 100 cents. */
    private static final String RELEASED_FINGERPRINT = "f1:AwS9QY4ukthnhzefFn_30Kc2XnFFxONaQw0n6ALb_4E";

    record Payout(long cents, @JsonProperty(access = WRITE_ONLY) String iban) { }

    @JsonInclude(JsonInclude.Include.NON_NULL)
    record Sparse(long cents, @JsonProperty(value = "to", access = WRITE_ONLY) Object payee) { }

    @JsonIgnoreProperties(value = "iban", allowSetters = true)
    record OnlySet(long cents, String iban) { }

    record Masked(@JsonSerialize(converter = Mask.class) String iban) { }

    record Account(String iban) { }

    record Flat(@JsonUnwrapped Account from, @JsonUnwrapped Account to) { }

    record Amount(@JsonValue long cents, String currency) { }

    record Traced(long cents, @JsonIgnore String trace, @JsonProperty(access = WRITE_ONLY) String iban) { }

    static final class Mask extends StdConverter<String, String> {
        @Override
        public String convert(String value) {
            return "****";
        }
    }

    static List<Function<String, Object>> hiding() {
        return List.of(value -> new Payout(100, value),
                value -> Map.of("all", Set.of(Optional.of(new Payout(100, value)))),
                value -> new Sparse(100, new Account(value)),
                value -> new Sparse(100, value.equals("a") ? null : value),
                value -> new Sparse(100, value.equals("a") ? value : null),
                value -> new OnlySet(100, value),
                value -> new Flat(new Account(value), new Account("z")),
                value -> new Amount(100, value),
                Masked::new, MaskingBean::new, WriteOnlyBean::new, InvisibleBean::new);
    }

    static final class MaskingBean {
        private final String iban;

        MaskingBean(String iban) {
            this.iban = iban;
        }

        public String getIban() {
            return "*".repeat(iban.length());
        }
    }

    static final class WriteOnlyBean {
        public long cents;
        private String iban;

        WriteOnlyBean(String iban) {
            setIban(iban);
        }

        @JsonProperty(access = WRITE_ONLY)
        public void setIban(String iban) {
            this.iban = iban;
        }
    }

    @JsonAutoDetect(fieldVisibility = JsonAutoDetect.Visibility.PUBLIC_ONLY)
    static final class InvisibleBean {
        public long cents;
        private final String iban;

        InvisibleBean(String iban) {
            this.iban = iban;
        }
    }

    @ParameterizedTest
    @MethodSource("hiding")
    void refusesAnotherHiddenValue(Function<String, Object> request) {
        Call<Object> call = call().account("ann").scope("payouts");
        call.request(request.apply("a")).run(attempt -> "paid");
        call.request(request.apply("b"));
        assertEquals(Retry.FIX, assertCode("idempotency_conflict", () -> call.run(ProxiedTest::never)).retry());
        assertEquals("paid", call.request(request.apply("a")).run(ProxiedTest::never));
    }

    static final class Cached {
        @JsonValue
        private final String id = "a";
        private final String cache;

        Cached(String cache) {
            this.cache = cache;
        }
    }

    static List<Function<String, Object>> equivalent() {
        List<Object> cycle = new ArrayList<>();
        cycle.add(new Sparse(100, cycle));
        return List.of(Cached::new,
                value -> new Traced(100, value, "z"),
                value -> new Sparse(100, new LinkedHashSet<>(List.of(value, "a", "b"))),
                value -> new Sparse(100, new Object()),
                value -> cycle);
    }

    @ParameterizedTest
    @MethodSource("equivalent")
    void replaysAnEquivalentRequest(Function<String, Object> request) {
        call().request(request.apply("a")).run(attempt -> "paid");
        assertEquals("paid", call().request(request.apply("b")).run(ProxiedTest::never));
    }

    @Test
    void looksNothingUpForAnotherHiddenValue() throws Exception {
        Call<Object> call = call().lookup(question -> Optional.of("paid"));
        assertThrows(IOException.class, () -> call.request(new Payout(100, "a")).run(ProxiedTest::failing));
        assertCode("idempotency_conflict", () -> call.request(new Payout(100, "b")).run(ProxiedTest::never));
        assertEquals("unknown", state());
    }

    @Test
    void keepsTheTagAfterALookup() {
        Call<Object> call = call().request(new Payout(100, "a")).lookup(question -> Optional.of("paid"))
                .pays(Order.of(key), question -> OrderStatus.UNPAID);
        assertThrows(IOException.class, () -> call.run(ProxiedTest::failing));
        assertEquals("paid", call.run(ProxiedTest::never));
        assertCode("idempotency_conflict", () -> call.request(new Payout(100, "b")).run(ProxiedTest::never));
    }

    @Test
    void refusesAReplayThatOmitsTheOwnerOfItsRecord() {
        Call<Object> call = call().request(new Payout(100, "a"));
        call.run(attempt -> "paid");
        faults.put("reserve", exchange -> {
            String replay = """
                    {"outcome": "replayed", "replayed": true, "response": {"status": 200, "body": "7"}}""";
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(replay.getBytes(UTF_8));
            exchange.close();
        });
        OncedException error = assertCode("unavailable", () -> call.run(ProxiedTest::never));
        assertTrue(error.getMessage().contains("upgrade all nodes"), error.getMessage());
    }

    /** Returns an owner of version 1.1.0, and one of the Node.js client. */
    static List<String> owners() {
        return List.of(UUID.randomUUID().toString(), UUID.randomUUID() + "~" + "a".repeat(22));
    }

    @ParameterizedTest
    @MethodSource("owners")
    void replaysTheRecordOfAnotherClient(String owner) throws Exception {
        JsonNode grant = post("reserve", Map.of("fingerprint", RELEASED_FINGERPRINT, "owner", owner));
        post("complete", Map.of("token", grant.get("token"), "response", Map.of("status", 200, "body", "7")));
        assertEquals(7, call().request(new Payout(100, "a")).run(ProxiedTest::never));
    }

    @Test
    void writesARecordThatAnOlderClientReplays() throws Exception {
        call().request(new Payout(100, "a")).run(attempt -> 7);
        assertEquals("7", post("reserve", Map.of("fingerprint", RELEASED_FINGERPRINT)).at("/response/body").asText());
    }

    @Test
    void readsNoRecordForAPlainRequest() {
        Call<Object> call = call().request(List.of(new Account("a"), new ResultsTest.Charge()));
        call.run(attempt -> "paid");
        call.run(ProxiedTest::never);
        assertNull(sent.get(key)); // The path of a read ends with the key.
    }
}
