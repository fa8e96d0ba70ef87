<?php

// Uses Laravel's queue and rate limiter beside a lock, and prints what each of them does.

declare(strict_types=1);

use Illuminate\Support\Facades\{Cache, Queue, RateLimiter};

require __DIR__ . '/laravel.php';

$uses = [
    'lock' => fn () => Cache::store('onced')->lock('report', 60)->get(fn () => 'held'),
    'queue' => fn () => Queue::push('SendReceipt') ? 'accepted the job' : 'refused the job',
    'limiter' => fn () => 'allowed ' . count(array_filter(
        range(1, 20),
        fn () => RateLimiter::attempt('login', 5, fn () => true, 3600),
    )),
];
foreach ($uses as $name => $use) {
    try {
        $result = $use();
    } catch (RedisException $e) {
        $result = 'threw ' . $e->getMessage();
    }
    echo "$name: $result\n";
}
