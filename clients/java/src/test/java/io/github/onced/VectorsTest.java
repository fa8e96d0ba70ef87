package io.github.onced;

import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

/** Runs the test vectors that apply to this library. One method starts them all, so that their waits overlap. */
class VectorsTest {
    @TestFactory
    Stream<DynamicTest> vectors() {
        try (Onced onced = TestNode.shared().client().build()) { // Loading classes must not use up the time of a case.
            onced.once("before the vectors", String.class).run(attempt -> "done");
        }
        return Stream.of(FailoverVectors.start(), ClusterVectors.start(), OnceVectors.start()).flatMap(List::stream);
    }
}
