// Package page tests the status page in a headless Chromium. Its tests have the build tag
// chromium, and make e2e ONLY=fleet runs them.
package page
