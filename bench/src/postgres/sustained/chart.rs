//! Draws values over time on logarithmic scales, with one panel for each quantity.

use plotters::coord::Shift;
use plotters::prelude::*;
use relaybus::BoxError;

/// A contender's name, and its points as seconds and value.
pub(super) type Line = (&'static str, Vec<(f64, f64)>);

const FONT: (&str, u32) = ("sans-serif", 15);
const COLOURS: [RGBColor; 6] = [
    RGBColor(32, 96, 160),
    RGBColor(86, 180, 233),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(90, 90, 90),
];

/// Returns the chart as SVG. Each mark labels a time, and `end` is the last time.
pub(super) fn draw(
    panels: &[(&str, Vec<Line>); 2],
    marks: &[(&str, f64)],
    end: f64,
) -> Result<String, BoxError> {
    let mut svg: String = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, (900, 640)).into_drawing_area();
        root.fill(&WHITE)?;
        let (plots, legend) = root.split_horizontally(680);
        for (area, (title, lines)) in plots.split_evenly((2, 1)).iter().zip(panels) {
            panel(area, title, lines, marks, end)?;
        }
        for (((name, _), colour), top) in panels[0].1.iter().zip(COLOURS).zip((40..).step_by(22)) {
            legend.draw(&Rectangle::new(
                [(0, top + 3), (18, top + 7)],
                colour.filled(),
            ))?;
            legend.draw(&Text::new(*name, (24, top), FONT))?;
        }
        root.present()?;
    }
    Ok(svg)
}

fn panel(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    title: &str,
    lines: &[Line],
    marks: &[(&str, f64)],
    end: f64,
) -> Result<(), BoxError> {
    let values = lines
        .iter()
        .flat_map(|(_, points)| points)
        .map(|point| point.1);
    let top: f64 = values.fold(10.0, f64::max) * 3.0;
    let mut chart = ChartBuilder::on(area)
        .caption(title, ("sans-serif", 19))
        .margin(10)
        .x_label_area_size(40)
        .y_label_area_size(60)
        .build_cartesian_2d(0.0..end, (1.0..top).log_scale())?;
    let whole = |value: &f64| format!("{value:.0}");
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .label_style(FONT)
        .x_desc("Seconds of steady load")
        .x_label_formatter(&whole)
        .y_label_formatter(&whole)
        .draw()?;
    for &(label, at) in marks {
        chart.draw_series([PathElement::new([(at, 1.0), (at, top)], BLACK.mix(0.4))])?;
        chart.draw_series([Text::new(label.to_owned(), (at + 0.2, top), FONT)])?;
    }
    for ((_, points), colour) in lines.iter().zip(COLOURS) {
        chart.draw_series([PathElement::new(points.clone(), colour.stroke_width(2))])?;
    }
    Ok(())
}
