// The application for Lettuce, the client of Spring Boot; see README.md.

import static io.lettuce.core.ClientOptions.DisconnectedBehavior.REJECT_COMMANDS;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.ScriptOutputType;
import io.lettuce.core.SetArgs;
import io.lettuce.core.api.sync.RedisCommands;
import java.io.PrintStream;
import java.net.Socket;
import java.time.Duration;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.function.Supplier;

public class App {
    static final String SETTING = System.getenv("SETTING");
    static final String RELEASE =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";

    public static void main(String[] args) {
        var uri = RedisURI.create(System.getenv("REDIS_URL"));
        uri.setTimeout(Duration.ofSeconds(5)); // spring.data.redis.timeout=5s
        var client = RedisClient.create(uri);
        if (SETTING.equals("once")) {
            // replayFilter is not enough: Lettuce does not apply it to commands that wait for their reply.
            client.setOptions(ClientOptions.builder().disconnectedBehavior(REJECT_COMMANDS).build());
        }
        var redis = client.connect().sync();
        var threads = Executors.newCachedThreadPool();
        for (int i = 0; i < Integer.parseInt(System.getenv("CUSTOMERS")); i++) {
            threads.submit(() -> serve(redis));
        }
    }

    static Void serve(RedisCommands<String, String> redis) throws Exception {
        try (var test = new Socket("127.0.0.1", Integer.parseInt(System.getenv("TEST_PORT")))) {
            var in = new Scanner(test.getInputStream());
            var out = new PrintStream(test.getOutputStream());
            while (in.hasNextLine()) {
                String result;
                try {
                    result = pay(redis, in.nextLine(), () -> {
                        out.print("charge\n");
                        return in.nextLine();
                    });
                } catch (RedisException e) {
                    result = "error " + e;
                }
                out.print(result + "\n");
            }
        }
        return null;
    }

    static String pay(RedisCommands<String, String> redis, String order, Supplier<String> charge) {
        var marker = "busy " + UUID.randomUUID();
        if (SETTING.equals("unique")) {
            var stored = redis.setGet(order, marker, SetArgs.Builder.nx().ex(86400));
            if (stored != null && !stored.equals(marker)) {
                return stored.split(" ")[0];
            }
        } else if (redis.set(order, "busy", SetArgs.Builder.nx().ex(86400)) == null) {
            var stored = redis.get(order);
            return stored == null ? "busy" : stored;
        }
        var result = charge.get();
        if (!result.equals("declined")) {
            redis.set(order, result, SetArgs.Builder.ex(86400));
        } else if (SETTING.equals("unique")) {
            redis.eval(RELEASE, ScriptOutputType.INTEGER, new String[] {order}, marker);
        } else {
            redis.del(order);
        }
        return result;
    }
}
