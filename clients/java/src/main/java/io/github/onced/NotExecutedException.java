package io.github.onced;

/** The work throws this if it has certainly had no effect, so that its key can run again. */
public final class NotExecutedException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private transient volatile Long reportedAt;

    /** Creates an exception with the reason why nothing has happened. */
    public NotExecutedException(String message) {
        super(message);
    }

    /** Creates an exception with the failure that proves that nothing has happened. */
    public NotExecutedException(String message, Throwable cause) {
        super(message, cause);
    }

    /** Reports whether this is about the code that started at this nanoTime, and not about a call inside it. */
    boolean claim(long started) {
        Long previous = reportedAt;
        reportedAt = System.nanoTime();
        return previous == null || previous - started < 0;
    }
}
