package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class OnceTest {
    @Test
    void replays() {
        try (Onced onced = TestNode.shared().client().build()) {
            Call<String> call = onced.once("..", String.class).timeout(Duration.ofMillis(2500))
                    .lookup(question -> Optional.empty()).pays(Order.of("1"), question -> OrderStatus.UNPAID);
            assertEquals("first", call.run(attempt -> "first"));
            assertEquals("first", call.run(attempt -> "second"));
        }
    }
}
