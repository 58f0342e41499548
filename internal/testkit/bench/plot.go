package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The measures of the plot, in pixels.
const (
	plotWidth, plotHeight   = 760, 470
	panelWidth, panelHeight = 670, 150
	panelLeft               = 65
)

// labelled is a contestant as the documentation shows it.
type labelled struct{ contestant, label, color string }

// plotted are the contestants of the benchmark sustained.
var plotted = []labelled{
	{debeziumSteady + forHighRate, "Debezium", "#d55e00"},
	{"tls" + forHighRate, publishingOnly, "#777777"},
	{"production" + forHighRate, productionConfiguration, "#0072b2"},
}

// plot returns the series of a table as SVG.
func (t *table) plot() string {
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" `+
		`font-family="sans-serif" font-size="12">`+"\n", plotWidth, plotHeight)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for i, p := range plotted {
		if s, ok := t.Series[p.contestant]; ok {
			fmt.Fprintf(&b, `<text x="%d" y="22" fill="%s">%s, %d rows/s</text>`+"\n",
				panelLeft+i*panelWidth/len(plotted), p.color, p.label, s.Rate)
		}
	}

	t.panel(&b, 70, "Rows in the table", func(s series) []int64 { return s.Rows })
	t.panel(&b, 285, "Age of the oldest unpublished row, ms", func(s series) []int64 { return s.LagMillis })
	return b.String() + "</svg>\n"
}

// panel draws a value for each second.
func (t *table) panel(b *strings.Builder, top int, title string, values func(series) []int64) {
	var seconds, greatest int64 = 1, 1
	for _, s := range t.Series {
		seconds, greatest = max(seconds, int64(len(values(s)))), max(greatest, slices.Max(values(s)))
	}
	unit := int64(math.Pow10(int(math.Log10(float64(greatest)))))
	scale := (greatest/unit + 1) * unit
	x := func(second int64) int64 { return second * panelWidth / seconds }
	y := func(value int64) int64 { return panelHeight - value*panelHeight/scale }

	fmt.Fprintf(b, `<g transform="translate(%d %d)"><text y="-14" font-weight="bold">%s</text>`+"\n",
		panelLeft, top, title)
	for _, value := range []int64{0, scale / 2, scale} {
		fmt.Fprintf(b, `<path d="M0 %dh%d" stroke="#ddd"/><text x="-8" y="%d" text-anchor="end">%d</text>`+"\n",
			y(value), panelWidth, y(value)+4, value)
	}
	for second := int64(0); second <= seconds; second += max(seconds/4, 1) {
		fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle">%d s</text>`+"\n", x(second), panelHeight+18, second)
	}

	for _, p := range plotted {
		line := values(t.Series[p.contestant])
		if len(line) == 0 {
			continue
		}
		var points []string
		for i, value := range line {
			points = append(points, fmt.Sprintf("%d,%d", x(int64(i+1)), y(value)))
		}
		fmt.Fprintf(b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n",
			strings.Join(points, " "), p.color)
	}
	b.WriteString("</g>\n")
}
