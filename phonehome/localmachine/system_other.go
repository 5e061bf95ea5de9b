//go:build !unix || aix || solaris

package localmachine

import (
	"errors"
	"os"
	"syscall"
)

const supported = false

func ownSession() *syscall.SysProcAttr { return nil }

func lock(*os.File) error { return errors.ErrUnsupported }

func isLocked(*os.File) (bool, error) { return false, errors.ErrUnsupported }
