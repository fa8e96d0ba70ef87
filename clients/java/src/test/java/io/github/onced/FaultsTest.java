package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

class FaultsTest extends ProxiedTest {
    @Test
    void storesTheResultOfAnInterruptedThread() throws Exception {
        faults.put("complete", ProxiedTest::failing);
        assertEquals(1, call().run(attempt -> {
            Thread.currentThread().interrupt();
            return 1;
        }));
        assertTrue(Thread.interrupted());
        assertEquals("completed", state());
    }

    @Test
    void cancelsAnInterruptedReserveBeforeCloseReturns() throws Exception {
        Thread caller = Thread.currentThread();
        faults.put("reserve", exchange -> {
            caller.interrupt();
            failing(exchange);
        });
        assertCode("unavailable", () -> call().run(ProxiedTest::never));
        onced.close();
        assertTrue(Thread.interrupted());
        assertEquals("absent", state());
        assertCode("unavailable", () -> call().run(ProxiedTest::never));
    }

    @Test
    void givesUpOnABodyThatStalls() throws Exception {
        CountDownLatch ended = new CountDownLatch(1);
        faults.put("reserve", exchange -> {
            exchange.sendResponseHeaders(201, 100);
            exchange.getResponseBody().flush();
            ended.await();
        });
        try (Onced impatient = client(Duration.ofMillis(300)).build()) {
            assertCode("unavailable", () -> impatient.once(key, Object.class).run(ProxiedTest::never));
        } finally {
            ended.countDown();
        }
    }

    @Test
    void followsNoRedirect() {
        faults.put("reserve", exchange -> {
            exchange.getResponseHeaders().add("Location", "/elsewhere");
            exchange.sendResponseHeaders(307, -1);
        });
        assertEquals(1, call().run(attempt -> 1));
        assertFalse(sent.containsKey("elsewhere"));
    }

    @Test
    void startsNothingAfterTheLease() throws Exception {
        faults.put("reserve", exchange -> Thread.sleep(200)); // The node's clock cannot be advanced.
        assertCode("unavailable", () -> call().lease(Duration.ofMillis(100)).run(ProxiedTest::never));
        assertEquals("absent", state());
    }

    @Test
    void noticesALostReservationAndStillStoresTheResult() throws Exception {
        call().lease(Duration.ofSeconds(2)).pays(Order.of(key), question -> OrderStatus.UNPAID).run(attempt -> {
            assertFalse(attempt.isExpired());
            loseReservation();
            awaitExpiry(attempt);
            return 1;
        });
        assertEquals("completed", state());
    }

    @Test
    void noticesTheTimeout() throws Exception {
        assertEquals(1, call().timeout(Duration.ofMillis(5)).run(attempt -> {
            awaitExpiry(attempt);
            return attempt.remaining().toMillis();
        }));
    }

    @Test
    void returnsTheResultThatAnotherAttemptHasStored() throws Exception {
        assertEquals("other", call().run(attempt -> {
            loseReservation();
            call().run(other -> "other");
            return "own";
        }));
    }

    @Test
    void returnsNoResultThatIsNotStored() {
        var error = assertCode("outcome_unknown", () -> call().lookup(ProxiedTest::never).run(attempt -> {
            loseReservation();
            return call().request("another").run(other -> 1);
        }));
        assertEquals(Retry.SAME_KEY, error.retry());
    }

    private static void awaitExpiry(Attempt attempt) throws InterruptedException {
        Deadline limit = Deadline.after(Duration.ofSeconds(10));
        while (!attempt.isExpired()) {
            assertFalse(limit.hasPassed(), "the attempt has not expired");
            Thread.sleep(5);
        }
    }
}
