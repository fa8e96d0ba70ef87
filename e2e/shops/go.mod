module github.com/onced/onced/e2e/shops

go 1.27.0

replace github.com/onced/onced => ../..

require (
	github.com/HdrHistogram/hdrhistogram-go v1.4.0 // indirect
	github.com/go-json-experiment/json v1.27.2 // indirect
	golang.org/x/text v0.45.0 // indirect
)

require (
	github.com/chromedp/cdproto v0.162.8
	github.com/chromedp/chromedp v0.25.0
	github.com/onced/onced v0.0.0
	go.yaml.in/yaml/v3 v3.0.6
	golang.org/x/net v0.65.0
)
