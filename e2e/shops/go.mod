module github.com/onced/onced/e2e/shops

go 1.26.0

replace github.com/onced/onced => ../..

require (
	github.com/onced/onced v0.0.0
	golang.org/x/net v0.62.0
)

require go.yaml.in/yaml/v3 v3.0.5 // indirect
