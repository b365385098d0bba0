"""Packages that write documents, most of them through temporary files."""

import io
import tempfile
import zipfile

import openpyxl
import xlsxwriter
from pypdf import PdfReader, PdfWriter


def use_openpyxl() -> object:
    book = openpyxl.Workbook()
    book.active.append(["tea", 1.5])
    with tempfile.NamedTemporaryFile(suffix=".xlsx") as file:
        book.save(file.name)
        return list(openpyxl.load_workbook(file.name).active.values)


def use_pypdf() -> object:
    writer = PdfWriter()
    writer.add_blank_page(200, 100)
    writer.add_metadata({"/Title": "Tea"})
    writer.write(file := io.BytesIO())
    reader = PdfReader(file)
    return reader.metadata.title, reader.pages[0].mediabox, reader.pages[0].extract_text()


def use_xlsxwriter() -> object:
    with xlsxwriter.Workbook(file := io.BytesIO()) as book:
        book.add_worksheet().write_row(0, 0, ["tea", 1.5], book.add_format({"bold": True}))
    return zipfile.ZipFile(file).read("xl/worksheets/sheet1.xml")
