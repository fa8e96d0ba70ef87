module github.com/onced/onced/examples/checkout/go

go 1.27.0

require (
	github.com/jackc/pgx/v5 v5.14.1
	github.com/onced/onced v0.0.0
)

require (
	github.com/andybalholm/brotli v1.4.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.4 // indirect
	github.com/klauspost/compress v1.21.1 // indirect
	golang.org/x/net v0.65.0 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)

replace github.com/onced/onced => ../../..
