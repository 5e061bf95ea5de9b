//go:build !unix

package config

func mayWriteInto(string) error { return nil }
