package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class OnceTest extends ProxiedTest {
    @Test
    void keepsUnusualKeysApart() {
        List<String> keys = List.of(".", "..", "a/b", "a%2Fb", "a b", "a+b", "?#*");
        keys.forEach(name -> onced.once(name, String.class).scope("&" + key).run(Attempt::key));
        keys.forEach(name -> assertEquals(name, onced.once(name, String.class).scope("&" + key).run(a -> "again")));
        assertEquals("/v1/keys/%2E%2E/renew", new Key("..", "", null).path("renew"));
    }

    @Test
    void refusesUnsafeOptionsBeforeAnyCall() {
        List<Executable> mistakes = List.of(() -> call().account(null), () -> call().account(""),
                () -> call().account("\ud800"), () -> Order.of("shop-" + null), () -> call().lease(Duration.ZERO),
                () -> call().tombstone(Duration.ofSeconds(-1)),
                () -> call().request(new Object()), () -> onced.once(key, CompletableFuture.class),
                () -> onced.once(key, Void.class).lookup(ProxiedTest::never),
                () -> onced.once(key, String.class).lookup(ProxiedTest::never).run(ProxiedTest::never));
        mistakes.forEach(mistake -> assertThrows(IllegalArgumentException.class, mistake));
        assertCode("idempotency_key_invalid", () -> onced.once(null, String.class).run(ProxiedTest::never));
        assertCode("idempotency_key_invalid", () -> onced.once("a-" + null, String.class).run(ProxiedTest::never));
        assertEquals(Map.of(), sent);
    }

    @Test
    void reportsAnErrorAsUnknown() throws Exception {
        assertThrows(AssertionError.class, () -> call().run(ProxiedTest::never));
        assertEquals("unknown", state());
    }

    @Test
    void releasesOnlyTheCallThatWasNotExecuted() throws Exception {
        var reused = new NotExecutedException("busy");
        Call.Work<Object, RuntimeException> busy = attempt -> {
            throw reused;
        };
        assertSame(reused, assertThrows(RuntimeException.class, () -> call().run(busy)));
        assertSame(reused, assertThrows(RuntimeException.class, () -> call().run(busy)));
        assertCode("outcome_unknown", () -> call().run(attempt -> call().scope("inner").run(busy)));
        assertEquals("unknown", state());
    }

    @Test
    void hidesTheRefusalOfAnInnerCall() {
        assertCode("outcome_unknown", () -> call().run(attempt -> call().run(ProxiedTest::never)));
    }

    /** Returns two inner calls: the work of one is not executed, and the other is a conflict. */
    private List<Callable<Object>> failingReceipts() {
        call().scope("used").request(1).run(attempt -> "sent");
        return List.of(() -> call().scope("busy").run(attempt -> {
            throw new NotExecutedException("busy");
        }), () -> call().scope("used").request(2).run(ProxiedTest::never));
    }

    @Test
    void chargesOnceIfAnInnerCallFails() {
        for (var receipt : failingReceipts()) {
            Call<Object> charge = call().scope(UUID.randomUUID().toString());
            assertEquals(Retry.STOP, assertCode("outcome_unknown", () -> charge.run(a -> receipt.call())).retry());
            assertEquals(Retry.STOP, assertCode("outcome_unknown", () -> charge.run(ProxiedTest::never)).retry());
        }
        assertEquals("released", call().scope("busy").run(attempt -> "released"));
    }

    @Test
    void settlesNothingIfACallInALookupFails() {
        for (var receipt : failingReceipts()) {
            String name = UUID.randomUUID().toString();
            Call<Object> charge = call().scope(name).lookup(question -> Optional.of(receipt.call()));
            assertEquals(Retry.SAME_KEY, assertCode("outcome_unknown", () -> charge.run(a -> receipt.call())).retry());
            assertCode("outcome_unknown", () -> charge.run(ProxiedTest::never));
            assertEquals("unknown", sent.remove("answer").get("outcome").asText());

            Call<Object> payment = call().pays(Order.of(name), question -> (OrderStatus) receipt.call());
            assertCode("guard_in_progress", () -> payment.run(ProxiedTest::never));
        }
    }

    @Test
    void paysAnOrderOnceAfterADecline() {
        Function<String, Call<Object>> pay = scope -> call().scope(scope)
                .pays(Order.of("shop", key).withProof(), question -> OrderStatus.UNPAID);
        assertEquals("no", pay.apply("a").declined("no"::equals).run(attempt -> "no"));
        assertEquals("yes", pay.apply("b").declined(ProxiedTest::never).run(attempt -> "yes"));
        assertEquals(Retry.STOP, assertCode("guard_already_done", () -> pay.apply("c").run(attempt -> 1)).retry());
    }

    @Test
    void paysNothingAfterAFailedLookup() {
        assertCode("guard_in_progress", () -> call().pays(Order.of(key), question -> null).run(ProxiedTest::never));
    }

    @Test
    void looksUpInTheThreadOfTheCaller() throws Exception {
        Thread caller = Thread.currentThread();
        Call<Object> call = call().timeout(Duration.ofMillis(2500)).declined("no"::equals).lookup(question -> {
            assertSame(caller, Thread.currentThread());
            assertEquals(new Question(key, null, Duration.ofMillis(2500)), question);
            return Optional.of("no");
        });
        assertThrows(IOException.class, () -> call.run(ProxiedTest::failing));
        assertEquals("no", call.run(ProxiedTest::never));
        assertTrue(stored().at("/response/headers").toString().contains("declined"));
    }

    @Test
    void settlesNothingAfterAnAmbiguousLookup() {
        List<Call.Lookup<Optional<Object>>> lookups = new ArrayList<>(List.of(ProxiedTest::failing, question -> null));
        Stream.of(List.of(), Map.of(), "", 0, false, new Object(), Map.of("data", List.of(), "object", "list"),
                Map.of("id", Optional.empty(), "declined", false), new CompletableFuture<>())
                .forEach(value -> lookups.add(question -> Optional.of(value)));
        lookups.add(question -> {
            throw new NotExecutedException("the provider has refused the lookup's own request");
        });
        for (var lookup : lookups) {
            Call<Object> call = call().scope("s" + lookups.indexOf(lookup)).lookup(lookup);
            assertThrows(IOException.class, () -> call.run(ProxiedTest::failing));
            assertCode("outcome_unknown", () -> call.run(ProxiedTest::never));
            assertEquals("unknown", sent.remove("answer").get("outcome").asText());
        }
    }

    @Test
    void setsByAccount() {
        Map.of(call().lookup(ProxiedTest::never), true, call().lookup(ProxiedTest::never).account("a"), false,
                call().account("b").lookupByAccount(ProxiedTest::never), true).forEach((call, expected) -> {
                    call.run(attempt -> 1);
                    assertEquals(expected, sent.get("reserve").at("/lookup/by_account").asBoolean());
                });
    }

    @Test
    void setsTheTombstone() throws Exception {
        call().tombstone(Duration.ofHours(1)).run(attempt -> 1);
        Instant expiresAt = Instant.parse(stored().path("expires_at").asText());
        assertEquals(expiresAt.plus(Duration.ofHours(1)), Instant.parse(stored().path("tombstone_until").asText()));
    }

    @Test
    void runsOnceInManyThreads() throws Exception {
        AtomicInteger runs = new AtomicInteger();
        Callable<Object> task = () -> {
            while (true) {
                try {
                    return call().run(attempt -> runs.incrementAndGet());
                } catch (OncedException e) {
                    assertEquals(Retry.SAME_KEY, e.retry());
                }
            }
        };
        for (var result : Tasks.POOL.invokeAll(Collections.nCopies(16, task))) {
            assertEquals(1, result.get());
        }
    }

    @Test
    void runsTheExampleOfTheReadme(@TempDir Path directory) throws Exception {
        String example = Files.readString(Path.of("README.md")).split("```java")[1].split("```")[0];
        Path source = Files.writeString(directory.resolve("Payouts.java"), example);
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-proc:none", source.toString()));
        try (var loader = new URLClassLoader(new java.net.URL[] {directory.toUri().toURL()})) {
            Class<?> type = loader.loadClass("Payouts$Bank");
            Object payout = loader.loadClass("Payouts$Payout").getConstructors()[0].newInstance("po_1", false);
            Iterator<Object> payouts = List.of(payout).iterator();
            Object bank = java.lang.reflect.Proxy.newProxyInstance(loader, new Class<?>[] {type},
                    (self, method, arguments) -> payouts.next());
            var pay = loader.loadClass("Payouts").getMethod("pay", Onced.class, type, String.class, long.class);
            assertEquals(payout, pay.invoke(null, onced, bank, key, 100));
            assertEquals(payout, pay.invoke(null, onced, bank, key, 100));
        }
    }
}
