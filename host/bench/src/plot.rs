//! Line charts as SVG, drawn with plotters.
//!
//! Point coordinates must already be converted to the scale of their axis (see [`scale`]). Each SVG
//! has an opaque background, so that it stays readable in a viewer with a dark theme.

pub(super) mod scale;

use std::error::Error;

use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};
use scale::Axis;

/// Width of the SVG image. This and the following layout constants are in pixels.
const WIDTH: u32 = 960;
const HEADER_HEIGHT: u32 = 62;
const PANEL_HEIGHT: u32 = 330;
const PANEL_TITLE_HEIGHT: i32 = 30;
const X_LABELS_HEIGHT: i32 = 44;
const Y_LABELS_WIDTH: i32 = 84;
const LEGEND_WIDTH: u32 = 150;
/// Maximum number of characters in the label of a fault marker. `NAME_CHARS` is the maximum for a
/// legend entry.
const MARK_CHARS: usize = 26;
const NAME_CHARS: usize = 15;
/// If a series has at most this many points, each point is also drawn as a dot.
const DOTS_MAX: usize = 40;

const BACKGROUND: RGBColor = RGBColor(0xfd, 0xfd, 0xfc);
const GRID: RGBColor = RGBColor(0xe6, 0xe6, 0xe2);
const AXIS: RGBColor = RGBColor(0x88, 0x88, 0x88);
const TEXT: RGBColor = RGBColor(0x33, 0x33, 0x33);
const MARK: RGBColor = RGBColor(0x7b, 0x32, 0x94);

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Chart<'a, 'b> = ChartContext<'a, SVGBackend<'b>, Cartesian2d<Axis, Axis>>;
type Drawn = Result<(), Box<dyn Error>>;

/// One line of a chart.
pub(super) struct Series {
    pub(super) name: String,
    pub(super) colour: RGBColor,
    /// A point without a y value leaves a gap in the line.
    pub(super) points: Vec<(f64, Option<f64>)>,
}

/// One chart, with its axes, data series and fault markers.
pub(super) struct Panel {
    /// The chart's own title. Empty if the title of the whole SVG is enough.
    pub(super) title: String,
    pub(super) x: Axis,
    pub(super) y: Axis,
    pub(super) series: Vec<Series>,
    /// Labelled vertical lines that mark when faults were injected.
    pub(super) marks: Vec<(f64, String)>,
}

/// Renders an SVG document with a title, a subtitle, and the charts in `panels` stacked vertically.
pub(super) fn picture(title: &str, subtitle: &str, panels: &[Panel]) -> String {
    let mut svg = String::new();
    // Drawing into a string does no I/O and loads no font, so it cannot fail.
    let _ = draw_picture(&mut svg, title, subtitle, panels);
    // Remove the line breaks that `plotters` puts around the content of each `<text>` element,
    // because some viewers render them as spaces.
    let mut compact = String::with_capacity(svg.len());
    for line in svg.lines() {
        compact.push_str(line);
        if line.ends_with('>') && !line.starts_with("<text ") {
            compact.push('\n');
        }
    }
    compact
}

fn draw_picture(svg: &mut String, title: &str, subtitle: &str, panels: &[Panel]) -> Drawn {
    let height = HEADER_HEIGHT + u32::try_from(panels.len())? * PANEL_HEIGHT;
    let root = SVGBackend::with_string(svg, (WIDTH, height)).into_drawing_area();
    root.fill(&BACKGROUND)?;
    let (header, mut rest) = root.split_vertically(HEADER_HEIGHT);
    header.draw_text(&printable(title), &bold(21), (Y_LABELS_WIDTH, 12))?;
    header.draw_text(&printable(subtitle), &font(), (Y_LABELS_WIDTH, 38))?;
    for panel in panels {
        let (area, below) = rest.split_vertically(PANEL_HEIGHT);
        draw_panel(&area, panel)?;
        rest = below;
    }
    Ok(root.present()?)
}

fn draw_panel(area: &Area<'_>, panel: &Panel) -> Drawn {
    area.draw_text(&printable(&panel.title), &bold(17), (Y_LABELS_WIDTH, 8))?;
    let (plot, legend) = area.split_horizontally(WIDTH - LEGEND_WIDTH);
    let mut chart = ChartBuilder::on(&plot)
        .margin_top(PANEL_TITLE_HEIGHT)
        .margin_bottom(14)
        .margin_left(10)
        .x_label_area_size(X_LABELS_HEIGHT)
        .y_label_area_size(Y_LABELS_WIDTH - 10)
        .build_cartesian_2d(panel.x.clone(), panel.y.clone())?;
    chart
        .configure_mesh()
        .bold_line_style(GRID)
        .light_line_style(TRANSPARENT)
        .axis_style(AXIS)
        .label_style(font())
        .x_desc(&panel.x.label)
        .y_desc(&panel.y.label)
        .draw()?;
    for series in &panel.series {
        draw_series(&mut chart, series)?;
    }
    draw_marks(&mut chart, panel)?;
    draw_legend(&legend, &panel.series)
}

fn draw_series(chart: &mut Chart<'_, '_>, series: &Series) -> Drawn {
    let style = series.colour.filled().stroke_width(2);
    for segment in series.points.split(|(_, y)| y.is_none()) {
        // Always draw a dot for an isolated point, which has no line segment and would otherwise be
        // invisible.
        let dots = series.points.len() <= DOTS_MAX || segment.len() == 1;
        let points = segment.iter().filter_map(|(x, y)| Some((*x, (*y)?)));
        chart.draw_series(LineSeries::new(points, style).point_size(if dots { 3 } else { 0 }))?;
    }
    Ok(())
}

fn draw_marks(chart: &mut Chart<'_, '_>, panel: &Panel) -> Drawn {
    let y = panel.y.range();
    // Put the labels of neighbouring fault markers on different rows, so that they do not overlap.
    for ((x, label), row) in panel.marks.iter().zip((0..4).cycle()) {
        let ends = [(*x, y.start), (*x, y.end)];
        chart.draw_series(DashedLineSeries::new(ends, 5, 3, MARK.into()))?;
        let (offset, anchor) = match panel.x.share(*x) > 0.75 {
            true => (-5, HPos::Right),
            false => (5, HPos::Left),
        };
        let style = font().color(&MARK).pos(Pos::new(anchor, VPos::Top));
        let label = Text::new(shortened(label, MARK_CHARS), (offset, 4 + row * 15), style);
        let label = EmptyElement::at((*x, y.end)) + label;
        chart.plotting_area().draw(&label)?;
    }
    Ok(())
}

/// Draws the legend beside the chart, because plotters' own legend would cover the lines.
fn draw_legend(area: &Area<'_>, series: &[Series]) -> Drawn {
    let style = font().pos(Pos::new(HPos::Left, VPos::Center));
    for (series, y) in series.iter().zip((PANEL_TITLE_HEIGHT + 10..).step_by(20)) {
        let line = series.colour.stroke_width(3);
        area.draw(&PathElement::new([(14, y), (36, y)], line))?;
        area.draw_text(&shortened(&series.name, NAME_CHARS), &style, (42, y))?;
    }
    Ok(())
}

fn font() -> TextStyle<'static> {
    ("sans-serif", 15).into_font().color(&TEXT)
}

fn bold(size: u32) -> TextStyle<'static> {
    let font = ("sans-serif", size).into_font();
    font.style(FontStyle::Bold).color(&TEXT)
}

/// Truncates `text` to at most `most` characters. The full text still appears in the report.
fn shortened(text: &str, most: usize) -> String {
    let text = printable(text);
    if text.chars().count() <= most {
        return text;
    }
    let start: String = text.chars().take(most.saturating_sub(1)).collect();
    format!("{}…", start.trim_end())
}

/// Removes control characters, which XML forbids. Markup is left unchanged, because the `plotters`
/// crate escapes it.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn panel(points: Vec<(f64, Option<f64>)>) -> Panel {
        Panel {
            title: "a < b & c".into(),
            x: Axis::seconds(10.0),
            y: Axis::from_zero("operations per second", 100.0),
            series: vec![Series {
                name: "put".into(),
                colour: BLUE,
                points,
            }],
            marks: vec![(5.0, "kill <b>".into())],
        }
    }

    #[test]
    fn markup_in_chart_labels_is_escaped() {
        let svg = picture("t&t", "e", &[panel(vec![])]);
        assert!(
            svg.contains("a &lt; b &amp; c")
                && svg.contains("kill &lt;b&gt;")
                && svg.contains(">t&amp;t</text>"),
            "{svg}"
        );
        assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
    }

    #[test]
    fn long_chart_labels_are_truncated() {
        assert_eq!(shortened("kill node2", 10), "kill node2");
        assert_eq!(shortened("host --vnode kv", 6), "host…");
        assert_eq!(shortened("ääää", 3), "ää…");
    }

    #[test]
    fn missing_sample_splits_the_plotted_line() {
        let svg = picture(
            "t",
            "e",
            &[panel(vec![
                (0.0, Some(0.0)),
                (5.0, None),
                (10.0, Some(100.0)),
            ])],
        );
        let lines: Vec<&str> = svg
            .lines()
            .filter_map(|line| line.split_once("stroke-width=\"2\" points=\""))
            .filter_map(|(_, points)| points.split(" \"").next())
            .collect();
        // The two points are drawn at the lower left and upper right corners of the plot.
        assert_eq!(lines, ["84,333", "809,92"]);
        assert_eq!(svg.matches("<circle").count(), 2);
    }
}
