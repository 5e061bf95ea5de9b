// This file derives the files with which the service gets out of trouble.

package config

import (
	"maps"
	"slices"
	"strings"
)

// OnHostOf returns a file that another host has stored, with the settings that belong to this host taken from own.
// Those are its directory, its addresses and its connection to the store.
func (f *File) OnHostOf(own *File) *File {
	moved := *f
	moved.State, moved.Home, moved.Page, moved.Store = own.State, own.Home, own.Page, own.Store
	moved.Home.Interval = f.Home.Interval
	moved.secrets = slices.Concat(slices.DeleteFunc(slices.Clone(own.secrets), func(s Secret) bool { return !s.isOfHost() }),
		slices.DeleteFunc(slices.Clone(f.secrets), Secret.isOfHost))
	return &moved
}

func (s Secret) isOfHost() bool {
	top, _, _ := strings.Cut(s.key, ".")
	return top == "home" || top == "page" || top == "store"
}

// Secrets returns all secrets that the file names. Do not modify the slice.
func (f *File) Secrets() []Secret { return f.secrets }

// ForTeardown returns the file without what only new machines and people need: user data, the secrets of
// the groups, the certificate and the password of the page. So a forced teardown works when those files are gone.
func (f *File) ForTeardown() *File {
	bare := *f
	bare.Home.TLS, bare.Page.Password, bare.Groups, bare.Providers = TLSProxy, Secret{}, nil, maps.Clone(f.Providers)
	for name, p := range f.Providers {
		without := *p
		without.userData, without.groups, without.others = userData{}, nil, nil
		bare.Providers[name] = &without
	}
	for _, g := range f.Groups {
		without := *g
		without.Secrets = nil
		bare.Groups = append(bare.Groups, &without)
	}
	return &bare
}
