// This file makes the user data of a machine.

package ec2provisioning

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"math"
	"net/url"
	"regexp"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/phonehome"
)

// maxUserData is the limit of EC2 in bytes, before base64.
const maxUserData = 16 << 10

var (
	//go:embed lifetime.sh
	lifetimeScript string // has no single quote
	//go:embed boothook.sh
	boothookScript string

	// unneeded matches comments, for which user data has no room, and the line ends of Windows.
	unneeded = regexp.MustCompile(`(?m)^#.*\n|\r`)
)

// lifetimeHook returns a part of user data that shuts the machine down, or "" for no limit.
// It is a boothook, because the limit of the bill must not depend on other parts. A cloud-config
// would be merged with theirs, where one failing entry of write_files ends the whole list.
func lifetimeHook(lifetime time.Duration) string {
	if lifetime == 0 {
		return ""
	}
	return fmt.Sprintf("#cloud-boothook\n#!/bin/sh\nlifetime=%.0f script='%s'\n%s",
		math.Ceil(lifetime.Seconds()), unneeded.ReplaceAllString(lifetimeScript, ""), unneeded.ReplaceAllString(boothookScript, ""))
}

// timerHook returns a part of user data with the timer of a task, or "". A boothook runs at each boot, and before
// the other parts, which may hang.
func timerHook(req provisioning.CreateLeaseRequest) string {
	if timer := phonehome.Timer(req, "systemctl poweroff -i || poweroff"); timer != "" {
		return "#cloud-boothook\n#!/bin/sh\n" + timer
	}
	return ""
}

// addUserData merges the user data of a form with that of the launch template, the configuration and the seed.
func (p *Provider) addUserData(form url.Values, template, timer string, req provisioning.CreateLeaseRequest) error {
	own, err := base64.StdEncoding.DecodeString(form.Get("UserData"))
	if err != nil {
		return fmt.Errorf("%w: UserData of Launch must be in base64: %w", ErrConfig, err)
	}
	script := ""
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	data, err := p.userData(req.Key, string(own), template, script, timer)
	if errors.Is(err, sshboot.ErrConfig) && p.config.UserData == "" && template == "" && script == "" && !p.config.FixedLifetime {
		// The image has something else than cloud-init, such as Ignition.
		var faults sshboot.Faults
		faults.Check(p.config.Lifetime > 0, "Config.Lifetime", "is ignored, because the UserData of Launch is not for cloud-init")
		p.warnings.Log(req.Spec.GroupID, faults)
		return nil
	}
	form.Set("UserData", base64.StdEncoding.EncodeToString(data))
	return err
}

// userData returns all parts as one message, compressed if it is too long otherwise. The
// error is ErrConfig.
func (p *Provider) userData(key provisioning.ExternalKey, launch, template, script, timer string) ([]byte, error) {
	text, err := p.config.Secret.UserDataOver(key, []string{timer, launch}, p.config.UserData, template, script, lifetimeHook(p.config.Lifetime))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if len(text) <= maxUserData {
		return []byte(text), nil
	}
	var packed bytes.Buffer
	// The default level does not shrink base64, such as that of certificates.
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	w.Write([]byte(text)) // a Buffer does not fail
	w.Close()
	if packed.Len() > maxUserData {
		return nil, fmt.Errorf("%w: the user data has %d bytes after compression, and EC2 takes %d", ErrConfig, packed.Len(), maxUserData)
	}
	return packed.Bytes(), nil
}
