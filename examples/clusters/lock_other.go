//go:build !unix

package main

import (
	"errors"
	"os"
)

func lock(*os.File) error { return errors.New("this example needs a Unix-like system") }
