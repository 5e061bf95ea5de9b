// Package page tests the status page in a headless Chromium. Its tests have the build tag
// chromium, and make fleet-test runs them.
package page
