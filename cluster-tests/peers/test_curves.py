"""The table of a curve."""

import unittest

import curves_page


def last_row(*elsewhere_us: float) -> list[str]:
    figures = {str(nodes): {"elsewhere_us": figure} for nodes, figure in zip((3, 5), elsewhere_us)}
    line = curves_page.table("nodes", figures).splitlines()[-1]
    return [cell.strip() for cell in line.strip("|").split("|")[1:]]


class Spread(unittest.TestCase):
    def test_it_is_the_largest_figure_divided_by_the_smallest(self) -> None:
        self.assertEqual(last_row(9, 6), ["9", "6", "1.50"])

    def test_there_is_none_if_a_figure_is_lost_in_noise(self) -> None:
        for lost in (0, -3):
            self.assertEqual(last_row(9, lost)[-1], "–")
