// Package harness runs onced for the demo and for onced bench: it starts nodes as processes, provides a payment service,
// and generates load. Tests use it too, but a tool that only tests need belongs in lab.
package harness
