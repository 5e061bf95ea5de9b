//go:build !unix

package main

func giveToOwner(string, ...string) error { return nil }
