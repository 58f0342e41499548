package main

import "outbox-relay/internal/problem/display"

// The commands share the layout of package display under these names.

const messageWidth = display.Width

type lineFunc = display.LineFunc

var (
	labelled      = display.Labelled
	lineEnd       = display.LineEnd
	shortLines    = display.ShortLines
	printMessage  = display.Message
	printProblems = display.Problems
	printStep     = display.Step
)
