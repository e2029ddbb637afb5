// Package sectionid assigns the IDs of the sections of a row, so that no two packages use the same one.
package sectionid
