// Package shops tests onced with open-source shops, which it installs unchanged from their registries. Each shop gets a
// payment plugin that charges a mock provider. That provider does not deduplicate, so its ledger shows every double charge.
//
// Run the tests with scripts/test shops. The shops stay installed in the directory onced-shops of the user's cache.
// The package is a module of its own, so that onced does not depend on the driver of a browser.
package shops
