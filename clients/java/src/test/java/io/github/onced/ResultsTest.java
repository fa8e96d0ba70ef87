package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.core.type.TypeReference;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import java.math.BigDecimal;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class ResultsTest extends ProxiedTest {
    record Payout(long payoutId, BigDecimal amount, OffsetDateTime at, Optional<String> note) { }

    record Changed(long payoutId, String added) { }

    @Test
    void replaysTypedResults() {
        var payouts = List.of(new Payout(Long.MAX_VALUE, new BigDecimal("12345678901234567890.10"),
                OffsetDateTime.parse("2026-01-02T12:00:00.123456789+02:00"), Optional.of("Köln \ud83d\ude00")));
        var call = onced.once(key, new TypeReference<List<Payout>>() { });
        assertEquals(payouts, call.run(attempt -> payouts));
        assertEquals(payouts, call.run(ProxiedTest::never));
        assertEquals(new Changed(Long.MAX_VALUE, null), onced.once(key, Changed[].class).run(attempt -> null)[0]);
    }

    record Batch(List<Changed> items) {
        public List<Long> getIds() {
            return items.stream().map(Changed::payoutId).toList();
        }

        @JsonProperty
        public Map<String, Integer> totals() {
            return Map.of("items", items.size());
        }
    }

    record Aliased(List<String> items) {
        public List<String> getIds() {
            return items;
        }
    }

    static final class Computed {
        public String id = "a";

        public List<String> getIds() {
            return List.of(id);
        }
    }

    static final class Filled {
        private final List<String> list = new ArrayList<>();

        public List<String> getIds() {
            return list;
        }
    }

    private static <T> T replay(Onced client, Class<T> type, T result) {
        Call<T> call = client.once(UUID.randomUUID().toString(), type);
        call.run(attempt -> result);
        return call.run(ProxiedTest::never);
    }

    @Test
    void replaysComputedCollections() throws Exception {
        Batch batch = new Batch(List.of(new Changed(1, "a")));
        assertEquals(batch, replay(onced, Batch.class, batch));
        assertEquals(batch, replay(onced, Batch[].class, new Batch[] {batch})[0]);
        assertEquals(List.of("a"), replay(onced, Aliased.class, new Aliased(List.of("a"))).items());
        assertEquals(List.of("a"), replay(onced, Computed.class, new Computed()).getIds());
        try (Onced custom = client(MINUTE).objectMapper(new ObjectMapper()).build()) {
            assertEquals(batch, replay(custom, Batch.class, batch));
        }
        Call<Batch> call = onced.once(key, Batch.class).timeout(MINUTE).lookup(question -> Optional.of(batch));
        assertThrows(AssertionError.class, () -> call.run(ProxiedTest::never));
        assertEquals(batch, call.run(ProxiedTest::never));
    }

    @Test
    void replaysAListThatHasOnlyAGetter() {
        Filled filled = new Filled();
        filled.getIds().add("a");
        assertEquals(List.of("a"), replay(onced, Filled.class, filled).getIds());
    }

    @Test
    void replaysVoid() {
        assertNull(onced.once(key, Void.class).run(attempt -> null));
        assertNull(onced.once(key, Void.class).run(ProxiedTest::never));
    }

    @Test
    void returnsAResultThatCannotBeKeptOnlyOnce() {
        List<Object> cycle = new ArrayList<>();
        cycle.add(cycle);
        try (Onced direct = TestNode.shared().client().build()) {
            for (Object result : List.of(new Object(), cycle, "x".repeat(1 << 20), "x".repeat(8 << 20))) {
                Call<Object> call = direct.once(UUID.randomUUID().toString(), Object.class);
                assertTrue(result == call.run(attempt -> result));
                assertCode("response_not_kept", () -> call.run(ProxiedTest::never));
            }
        }
    }

    @Test
    void returnsAResultThatCannotBeReadOnlyOnce() {
        Changed result = new Changed(1, "");
        assertSame(result, onced.once(key, Record.class).run(attempt -> result));
        assertCode("response_not_kept", () -> onced.once(key, Record.class).run(ProxiedTest::never));
    }

    @Test
    void storesNoLazyResult() throws Exception {
        assertThrows(IllegalArgumentException.class, () -> call().run(attempt -> Stream.of(1)));
        assertEquals("unknown", state());
    }

    @Test
    void usesTheMapperOfTheApplicationOnlyForResults() throws Exception {
        var mapper = new ObjectMapper().setPropertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE);
        Changed value = new Changed(1, "a");
        try (Onced custom = client(MINUTE).objectMapper(mapper).build()) {
            assertEquals(value, custom.once(key, Changed.class).request(value).run(attempt -> value));
        }
        assertEquals(Map.of("payout_id", 1, "added", "a"), call().request(value).run(ProxiedTest::never));
    }

    @Test
    void comparesRequestsByTheirMeaning() {
        assertEquals(Fingerprint.of(Map.of("s", List.of("aa", "b"))),
                Fingerprint.of(Map.of("s", new LinkedHashSet<>(List.of("b", "aa")))));
        assertEquals(Fingerprint.of(100), Fingerprint.of(new BigDecimal("100.00")));
        assertNotEquals(Fingerprint.of(List.of(1, 2)), Fingerprint.of(List.of(2, 1)));
        assertNotEquals(Fingerprint.of(Long.MAX_VALUE), Fingerprint.of(Long.MAX_VALUE - 1));
        assertNotEquals(Fingerprint.of(0.1), Fingerprint.of(new BigDecimal("0.10000000000000000001")));
    }

    static class Charge {
        private long cents;

        public String getCurrency() {
            return "EUR";
        }
    }

    static final class Decline extends Charge { }

    @Test
    void noticesFieldsWithoutGetters() {
        Charge charge = new Charge();
        charge.cents = 100;
        assertEquals(100, onced.once(key, Charge.class).request(charge).run(attempt -> charge).cents);
        assertCode("response_not_kept", () -> call().request(charge).run(ProxiedTest::never));
        charge.cents = 999;
        assertCode("idempotency_conflict", () -> call().request(charge).run(ProxiedTest::never));
    }

    @Test
    void neverReplaysADeclineAsASuccess() {
        Call<Charge> call = onced.once(key, Charge.class).declined(Decline.class::isInstance);
        assertEquals(Decline.class, call.run(attempt -> new Decline()).getClass());
        assertCode("response_not_kept", () -> call.run(ProxiedTest::never));
    }
}
