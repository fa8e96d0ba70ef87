<?php
declare(strict_types=1);

/** The work throws this exception only if it is sure that nothing has happened. */
final class NotExecuted extends RuntimeException {
    /** The hrtime at which it has last released a key. It says nothing about work that was running by then. */
    public int|float $usedAt = 0;
}

final class OncedError extends RuntimeException {
    public function __construct(public readonly string $errorCode, string $detail, public readonly string $retry = 'same_key',
        public readonly int $retryAfter = 1, ?Throwable $previous = null) {
        parent::__construct("$errorCode: $detail", 0, $previous);
    }
}

final class Onced {
    public const NOT_FOUND = 'onced: not found';

    /** @param list<string> $nodes URLs, such as https://onced-1:8480 */
    public function __construct(private array $nodes, private string $clusterId, private string $token, private ?string $caFile = null) {
        self::check($nodes && !preg_grep('~^https?://\S+$~D', $nodes, PREG_GREP_INVERT), 'each node must be a URL');
        self::check($clusterId && !preg_match('/\s/', $clusterId . $token), 'the cluster ID is missing, or it or the token has white space');
        self::check((bool) ini_get('allow_url_fopen'), 'this client needs allow_url_fopen=1 in php.ini');
    }

    /**
     * Runs $work once for each key. $work returns an array. $lookup returns the same array, or Onced::NOT_FOUND.
     * While the key or the order is busy, the call waits for up to $wait seconds.
     */
    public function once(string $key, string $request, int $timeout, callable $work, ?callable $lookup = null,
        ?array $pays = null, ?callable $orderStatus = null, ?callable $declined = null,
        ?string $account = null, bool $lookupByAccount = false, string $retention = '24h', float $wait = 0): ?array {
        self::check(preg_match('/^[\w.:@-]+$/D', $account ?? '-') === 1, 'the account is not a valid tenant');
        self::check($timeout > 0 && isset($pays) === isset($orderStatus), 'the timeout must be positive, and pays and orderStatus need each other');
        self::check($wait >= 0 && $wait <= 60, 'wait must be from 0 to 60 seconds');
        $call = fn (string $name, array $body): array => $this->call(rawurlencode($key) . "/$name", $body, $account);
        $responseOf = function (array $result) use ($declined): array {
            $json = json_encode($result, JSON_THROW_ON_ERROR | JSON_PRESERVE_ZERO_FRACTION);
            self::check(is_bool($isDecline = $declined ? $declined($result) : false), 'declined must return true or false');
            $headers = $isDecline ? [['Onced-Outcome', 'declined']] : [];
            return ['status' => 200, 'headers' => $headers] + (strlen($json) > 1 << 20 ? ['body_omitted' => true] : ['body' => $json]);
        };
        $fields = ['fingerprint' => hash('sha256', $request), 'timeout' => "{$timeout}s", 'lease' => ($timeout + 5) . 's',
            'retention' => $retention, 'lookup' => $lookup ? ['by_account' => $account === null || $lookupByAccount] : null];

        $waitUntil = hrtime(true) + $wait * 1e9;
        $pause = 50_000;
        for ($round = 0, $answer = []; $round < 6; $round++) {
            [$owner, $sentAt] = [bin2hex(random_bytes(16)), hrtime(true)];
            try {
                $reply = $call('reserve', $fields + ['owner' => $owner, 'pays' => $pays === null ? null : $pays + $answer]);
            } catch (OncedError $error) {
                if ($error->errorCode === 'unavailable') self::orNull(fn () => $call('release', ['owner' => $owner]));
                $isBusy = $error->retry === 'same_key' && preg_match('/in_progress|outcome_unknown/', $error->errorCode);
                $microsLeft = ($waitUntil - hrtime(true)) / 1000;
                if ($isBusy && $microsLeft > 0) {
                    $pause = min(2 * $pause, 1_000_000); // Each reserve can cause a lookup at the provider.
                    usleep((int) min($pause, $microsLeft));
                    [$round, $answer] = [-1, []];
                    continue;
                }
                throw $error->errorCode === 'stale_token' ? new OncedError('unavailable', 'the reservation has ended') : $error;
            }
            [$question, $answer] = [$reply['question'] ?? null, []];
            if ($reply['outcome'] === 'replayed') {
                return self::resultOf($reply['response']);
            } elseif ($question['order'] ?? false) {
                $answer = ['answer' => ['token' => $question['token'], 'status' => self::orNull($orderStatus) ?? 'unknown']];
            } elseif ($question) {
                $finding = self::orNull(fn () => match ($found = self::findWith($lookup)) {
                    self::NOT_FOUND => ['outcome' => 'not_executed'],
                    default => ['outcome' => 'executed', 'response' => $responseOf($found)],
                }) ?? ['outcome' => 'unknown'];
                self::orNull(fn () => $call('answer', ['token' => $question['token']] + $finding));
            } elseif ($reply['outcome'] === 'reserved' && hrtime(true) - $sentAt < 1e9) {
                return self::run($call, $reply['token'], fn () => $responseOf($work()));
            } else {
                $call('release', ['owner' => $owner]); // The reservation is too old to start the work.
            }
        }
        throw new OncedError('unavailable', 'the work could not start yet');
    }

    /** Runs a lookup, and throws if its result could also mean that it has found nothing. */
    private static function findWith(callable $lookup): array|string {
        $found = $lookup();
        $json = json_decode(json_encode($found, JSON_THROW_ON_ERROR), true); // A list can be an object, such as a collection.
        $isEmpty = !$json || ($json['data'] ?? null) === [] || ($json['rows'] ?? null) === [];
        self::check(!$isEmpty, 'the lookup has returned an empty value; return the result or Onced::NOT_FOUND');
        return $found;
    }

    private static function run(callable $call, int $token, callable $respond): ?array {
        $startedAt = hrtime(true);
        try {
            $response = $respond();
        } catch (Throwable $error) {
            if ($error instanceof NotExecuted && $error->usedAt < $startedAt) {
                $error->usedAt = hrtime(true);
                self::orNull(fn () => $call('release', ['token' => $token]));
                throw new OncedError('unavailable', 'the work was not executed', previous: $error);
            }
            self::orNull(fn () => $call('complete', ['token' => $token, 'outcome' => 'unknown', 'reason' => $error::class]));
            throw new OncedError('outcome_unknown', "the work may have had an effect: {$error->getMessage()}", previous: $error);
        }
        try {
            $call('complete', ['token' => $token, 'response' => $response]);
        } catch (OncedError $error) {
            $retry = $error->errorCode === 'stale_token' ? 'stop' : 'same_key';
            throw new OncedError('outcome_unknown', 'the work has run, but storing its result has failed', $retry, previous: $error);
        }
        return self::resultOf($response);
    }

    private function call(string $path, array $body, ?string $account): array {
        $header = ['Content-Type: application/json', "Authorization: Bearer $this->token", "Onced-Cluster: $this->clusterId"];
        if ($account !== null) $header[] = "Onced-Tenant: $account";
        $context = stream_context_create(['ssl' => array_filter(['cafile' => $this->caFile]), 'http' => ['method' => 'POST', 'header' => $header,
            'content' => json_encode($body, JSON_THROW_ON_ERROR), 'timeout' => 3, 'ignore_errors' => true, 'follow_location' => 0]]);
        for ($deadline = hrtime(true) + 10e9; hrtime(true) < $deadline; usleep(100_000)) {
            $stream = @fopen(rtrim($this->nodes[0], '/') . "/v1/keys/$path", 'r', false, $context);
            $status = $stream ? (int) substr(stream_get_meta_data($stream)['wrapper_data'][0], 9, 3) : 0;
            $reply = $stream ? json_decode((string) @stream_get_contents($stream), true) : null;
            if (is_array($reply) && $status < 300) return $reply;
            if ($status === 413 && isset($body['response']['body'])) { // The node's limit can be lower than the default.
                unset($body['response']['body']);
                $body['response']['body_omitted'] = true;
                return $this->call($path, $body, $account);
            }
            if (isset($reply['retry']) && $status < 500) throw new OncedError($reply['code'], $reply['detail'], $reply['retry'], $reply['retry_after'] ?? 1);
            $this->nodes[] = array_shift($this->nodes);
        }
        throw new OncedError('unavailable', $reply['detail'] ?? 'no node has responded; check the URLs and the CA');
    }

    private static function resultOf(array $response): ?array {
        if ($response['body_omitted'] ?? false) throw new OncedError('response_not_kept', 'the work is done, but its result is gone', 'stop');
        return json_decode(($response['body'] ?? '') ?: 'null', true, flags: JSON_THROW_ON_ERROR);
    }

    private static function check(bool $isValid, string $message): void {
        if (!$isValid) throw new InvalidArgumentException("onced: $message");
    }

    private static function orNull(callable $action): mixed {
        try {
            return $action();
        } catch (Throwable $error) {
            error_log("onced: {$error->getMessage()}");
            return null;
        }
    }
}
